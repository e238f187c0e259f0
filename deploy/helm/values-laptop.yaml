# These values fit one small Kubernetes node. Without backups, the pods request half a CPU and less than 3 GiB.
# Do not use them in production, because all replicas can be on the same disk.
requireSeparateNodes: false
storage:
  memory: 640Mi
  cpu: {request: 100m}
  volume: {size: 10Gi}
gateway:
  memory: 384Mi
  cpu: {request: 100m}
