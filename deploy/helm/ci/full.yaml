# This file enables every feature.
image: {repository: liana, tag: test, pullSecrets: [registry]}
shards: 2
tls: {clientSecret: client-tls, peerSecret: peer-tls}
auth:
  adminKeySecret: {name: admin}
redis:
  addrs: ["redis.example.com:6379"]
  passwordSecret: {name: redis}
  tls: true
  caSecret: {name: redis}
schema: |
  vertices: [{name: user}, {name: post}]
  edges: [{name: like, from: user, to: post}]
config:
  disk: {reserve_bytes: 16777216}
  http: {hosts: liana.example.com}
  cluster: {gateway_timeout: 3s}
env:
  - {name: TZ, value: UTC}
envFrom:
  - secretRef: {name: environment}
storage:
  memory: 1Gi
  cpu: {limit: 2}
  volume: {storageClassName: ssd}
  config:
    sink:
      redis:
        addrs: redis.example.com:6379
        password_file: /etc/liana/secrets/redis/password
        tls: {enabled: true, ca: /etc/liana/secrets/redis/ca.crt}
  secretMounts: [redis]
  podAnnotations: {example.com/team: social}
  podLabels: {tier: data}
  nodeSelector: {disk: ssd}
  tolerations: [{key: dedicated, operator: Exists}]
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: topology.kubernetes.io/zone
      whenUnsatisfiable: DoNotSchedule
      labelSelector:
        matchLabels: {app.kubernetes.io/component: storage}
  priorityClassName: high
  serviceAccountName: liana
gateway:
  memory: 512Mi
service:
  annotations: {example.com/internal: "true"}
networkPolicy:
  clients:
    - podSelector:
        matchLabels: {liana-client: "true"}
backup:
  enabled: true
  keySecret: {name: backup}
  location: s3://backups/liana
  endpoint: http://s3.example.com:9000
  region: us-east-1
  retain: 1s
  scratchVolume: {emptyDir: {sizeLimit: 10Gi}}
  credentialsSecret: s3
  env:
    - {name: AWS_EC2_METADATA_DISABLED, value: "true"}
serviceMonitor:
  enabled: true
  labels: {release: prometheus}
  keySecret: {name: metrics}
