# This chart is experimental, because it has run on only one Kubernetes node. See
# deploy/README.md for usage. The chart creates no Secrets. It refers to existing ones in the
# release's namespace.

image:
  # Required. Build the image with `docker build` and push it to your registry. In the packaged chart
  # of a release, the tag defaults to the version of that release.
  repository: ""
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: [] # names of Secrets

# These two settings apply only when the cluster is created. Later, use `liana cluster replication`
# and `liana cluster split`. The cluster also splits shards automatically.
replication: 3
shards: 0 # 0 means 1; further storage pods get read replicas (see config.cluster.read_replicas)

# Whether each storage pod needs a Kubernetes node of its own. If this is false, the loss of one
# node can stop the cluster.
requireSeparateNodes: true

# Each pod takes its cluster.zone from its label topology.kubernetes.io/zone, and the pods prefer
# different zones. If this is true, storage pods must be spread evenly over the zones, and do not
# start without the label. See "Zones" in deploy/README.md.
requireZones: false

# The region of all pods of this release. See "Regions" in deploy/README.md.
region: ""
# The peer addresses (host:port) of the storage pods in other regions. If there are any, this release
# joins their cluster.
join: []

# The three Secrets below are required unless insecure is true. Without them, traffic is not
# encrypted, and every client has full access until an API key is created.
insecure: false

tls:
  # A Secret with tls.crt, tls.key and ca.crt for the client ports. The certificate must be valid for
  # localhost, <Service>.<namespace>.svc, and any other name that clients use.
  clientSecret: ""
  # A Secret with tls.crt, tls.key and ca.crt for mutual TLS between nodes. The certificate must be
  # valid for liana-node, as both a server and a client.
  peerSecret: ""

auth:
  # A Secret with an admin API key of at least 32 characters that all nodes accept. Here and below,
  # name is the name of the Secret, and key is the entry in it.
  adminKeySecret: {name: "", key: key}

# An external Redis for the read cache. Set other redis keys, such as username, under config.
redis:
  addrs: [] # host:port; an empty list disables the cache
  passwordSecret: {name: "", key: password}
  tls: false
  caSecret: {name: "", key: ca.crt} # if not set, the system's root certificates are used

# The text of the schema file with which the cluster is created. Use --set-file schema=FILE. Changing
# it later has no effect; run `liana schema put FILE` instead.
schema: ""

# Other lianad settings for all nodes; see docs/reference/settings.md.
config:
  log_format: json
# Additional environment variables for all nodes, in the format of a container's env and envFrom.
env: []
envFrom: []
# Names of additional Secrets for all nodes. Each is mounted at /etc/liana/secrets/<name>.
secretMounts: []

storage:
  # To lower this value, see "Scale" in deploy/README.md.
  replicas: 3
  # With OnDelete, a change restarts no pod, and takes effect in each pod that you delete.
  updateStrategy: RollingUpdate
  # The memory request and limit of the container, in Mi or Gi.
  memory: 4Gi
  # The percentage of that memory for lianad --memory. The rest is for the kernel's file cache.
  memoryPercent: 50
  # Go ignores the request. Without a limit, a pod sizes its compactions and concurrent queries for all
  # cores of its Kubernetes node. If other busy pods share that node, set a limit.
  cpu: {request: "2", limit: ""}
  volume:
    # A later change needs extra steps, which `helm upgrade` prints.
    size: 100Gi
    storageClassName: "" # empty selects the default class
  # The next four values are merged with the top-level values of the same names.
  config: {}
  env: []
  envFrom: []
  secretMounts: []
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []
  # A constraint on topology.kubernetes.io/zone replaces the chart's own.
  topologySpreadConstraints: []
  # This is merged into the chart's rule for separate nodes.
  affinity: {}
  priorityClassName: ""
  serviceAccountName: ""

# The keys have the same meaning as under storage.
gateway:
  # Set this to null if a HorizontalPodAutoscaler manages the Deployment.
  replicas: 2
  memory: 1Gi
  memoryPercent: 80
  cpu: {request: "1", limit: ""}
  config:
    # The Service chooses a gateway for each connection. This age limits how long a new gateway stays
    # idle, and how long a client stays with one that cannot reach the storage pods.
    limits: {max_connection_age: 20s}
  env: []
  envFrom: []
  secretMounts: []
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []
  topologySpreadConstraints: []
  affinity: {}
  priorityClassName: ""
  serviceAccountName: ""

# The Service that clients use. It selects the gateways.
service:
  type: ClusterIP
  annotations: {}

clusterDomain: cluster.local

# The policy limits the peer port to the nodes of this release, and to those of other regions.
networkPolicy:
  enabled: true
  # The storage and gateway pods of other regions, in the format of a NetworkPolicy's "from".
  peers: []
  # Who may connect to the client ports, in the format of a NetworkPolicy's "from". Include
  # Prometheus. An empty list allows everyone, or no one if insecure is true.
  clients: []

# The backup service. It archives all changes, and creates, verifies and prunes backups.
#
# For restore and undo, the storage pods also get endpoint, region, addressingStyle and
# credentialsSecret, and serviceAccountName unless they have their own. If the bucket needs env or
# secretMounts, set those under storage too.
backup:
  enabled: false
  location: "" # s3://BUCKET/PREFIX
  endpoint: "" # empty selects Amazon S3
  region: ""
  addressingStyle: "" # virtual or path; see "Store backups in S3" in docs/backup.md
  interval: 24h # longest time between backups
  retain: 168h # how far back the cluster stays recoverable
  maxChanges: 50000000 # change log records after which a backup is created early
  # A Secret with an API key that has the backup role. Required if auth.adminKeySecret is set.
  keySecret: {name: "", key: key}
  # A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. To use an IAM role instead, set
  # serviceAccountName.
  credentialsSecret: ""
  serviceAccountName: ""
  # The source of a volume with room for an uncompressed backup, such as {ephemeral: ...}. Each backup
  # is verified there. The default is an emptyDir.
  scratchVolume: {}
  env: []
  secretMounts: []
  resources:
    requests: {cpu: 500m, memory: 512Mi}
    limits: {memory: 1Gi}
  nodeSelector: {}
  tolerations: []

# A pod in which to run `lianad recover`. It is not part of the release, so only `helm template`
# accepts this value. See "Recover" in deploy/README.md.
recover:
  pod: "" # the name of the storage pod whose volume it mounts

# A ServiceMonitor for the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}
  # A Secret with an API key that has the metrics role. Required if auth.adminKeySecret is set.
  keySecret: {name: "", key: key}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
