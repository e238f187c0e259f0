# Three nodes with three replicas of each shard.
#
#   kubectl create namespace liana
#   kubectl -n liana apply -f docs/deploy/kubernetes/liana.yaml
#   kubectl -n liana exec liana-first-0 -- liana cluster status
#
# More nodes: kubectl -n liana scale statefulset liana --replicas 5. Before there are fewer, drain those that go:
# liana cluster drain NODE (docs/operations.md).
#
# The nodes are told --insecure: whoever reaches the pods may do everything. The NetworkPolicy at the end lets in
# only pods with the label liana-client, and only where the network plugin heeds policies: Calico and Cilium do, others
# take them and do nothing. For more, mount certificates and make keys: docs/security.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: liana
  labels: {app: liana}
data:
  # All keys are in docs/configuration.md. The HTTP port answers to these names; add the namespace's if it is another.
  liana.yaml: |
    http: {hosts: "liana,liana.liana,liana.liana.svc,liana.liana.svc.cluster.local"}
---
apiVersion: v1
kind: Service
metadata:
  name: liana-nodes
  labels: {app: liana}
spec:
  # Gives each pod its name. Nodes must find each other before they are ready.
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
# Founds the cluster, once. When all nodes run, give it the flag that is commented out: should its volume be lost, it
# then joins the others again instead of founding another cluster.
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
          # A node that replays its log is alive, and not ready.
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
# Of three replicas one may be away at a time.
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
