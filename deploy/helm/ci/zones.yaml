# Six storage pods, which the tests place in three zones.
image: {repository: liana, tag: test}
insecure: true
requireZones: true
shards: 2
config:
  disk: {reserve_bytes: 16777216}
storage: {replicas: 6, memory: 512Mi}
