# A three-node cluster. See docs/deploy/README.md for usage. Drain nodes before you scale down.
#
# The nodes run with --insecure, so anyone who can reach them has full access. The NetworkPolicy
# below restricts access only if your network plugin enforces policies. For production, configure
# TLS and API keys (see docs/security.md).
apiVersion: v1
kind: ConfigMap
metadata:
  name: liana
  labels: {app: liana}
data:
  # See docs/configuration.md. Update the allowed host names if the namespace is not "liana".
  liana.yaml: |
    http: {hosts: "liana,liana.liana,liana.liana.svc,liana.liana.svc.cluster.local"}
---
apiVersion: v1
kind: Service
metadata:
  name: liana-nodes
  labels: {app: liana}
spec:
  # This service gives each pod a DNS name. Nodes must find each other before they are ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: liana}
  ports:
    - {name: peer, port: 7403}
---
apiVersion: v1
kind: Service
metadata:
  name: liana
  labels: {app: liana}
spec:
  selector: {app: liana}
  ports:
    - {name: grpc, port: 7400, appProtocol: kubernetes.io/h2c}
    - {name: http, port: 7401}
    - {name: resp, port: 7402}
---
# This node creates the cluster. Once all nodes are running, uncomment --join below. Otherwise it
# creates a new, empty cluster if it loses its volume.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: liana-first
  labels: {app: liana}
spec:
  serviceName: liana-nodes
  replicas: 1
  selector:
    matchLabels: {app: liana, set: first}
  template:
    metadata:
      labels: {app: liana, set: first}
    spec:
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: liana}
      containers:
        - name: lianad
          image: liana
          args:
            - start
            - --config=/etc/liana/liana.yaml
            - --data-dir=/data/liana
            - --insecure
            - --replication=3
            # - --join=liana-0.liana-nodes:7403,liana-1.liana-nodes:7403
            - --grpc-addr=0.0.0.0:7400
            - --http-addr=0.0.0.0:7401
            - --resp-addr=0.0.0.0:7402
            - --peer-addr=$(POD).liana-nodes:7403
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: GOMAXPROCS
              valueFrom:
                resourceFieldRef: {resource: limits.cpu}
          ports:
            - {name: grpc, containerPort: 7400}
            - {name: http, containerPort: 7401}
            - {name: resp, containerPort: 7402}
            - {name: peer, containerPort: 7403}
          # Do not use /readyz for liveness: a node is not ready while it replays its log.
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
          resources:
            requests: {cpu: "2", memory: 4Gi}
            limits: {cpu: "4", memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/liana, readOnly: true}
      volumes:
        - name: config
          configMap: {name: liana}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: liana
  labels: {app: liana}
spec:
  serviceName: liana-nodes
  replicas: 2
  # No pod of a new cluster is ready until three have joined, so they must start together.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: liana, set: more}
  template:
    metadata:
      labels: {app: liana, set: more}
    spec:
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: liana}
      containers:
        - name: lianad
          image: liana
          args:
            - start
            - --config=/etc/liana/liana.yaml
            - --data-dir=/data/liana
            - --insecure
            - --join=liana-first-0.liana-nodes:7403,liana-0.liana-nodes:7403,liana-1.liana-nodes:7403
            - --grpc-addr=0.0.0.0:7400
            - --http-addr=0.0.0.0:7401
            - --resp-addr=0.0.0.0:7402
            - --peer-addr=$(POD).liana-nodes:7403
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: GOMAXPROCS
              valueFrom:
                resourceFieldRef: {resource: limits.cpu}
          ports:
            - {name: grpc, containerPort: 7400}
            - {name: http, containerPort: 7401}
            - {name: resp, containerPort: 7402}
            - {name: peer, containerPort: 7403}
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
          resources:
            requests: {cpu: "2", memory: 4Gi}
            limits: {cpu: "4", memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/liana, readOnly: true}
      volumes:
        - name: config
          configMap: {name: liana}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
---
# A shard with three replicas loses its quorum if more than one is unavailable.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: liana
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: liana}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: liana
spec:
  podSelector:
    matchLabels: {app: liana}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app: liana}
    - from:
        - podSelector:
            matchLabels: {liana-client: "true"}
      ports:
        - {port: 7400}
        - {port: 7401}
        - {port: 7402}
