# A three-node cluster with a Redis cache. See README.md for usage.
#
# The nodes run with --insecure because their network is private and the ports are published only
# on loopback. For any other setup, configure TLS and API keys (see docs/security.md).
name: liana

x-node: &node
  image: liana # Build it with `make image`, and load it with `docker load`.
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 60s
  depends_on: [redis]

services:
  redis:
    image: redis:7
    restart: unless-stopped
    command: [redis-server, --save, "", --appendonly, "no", --maxmemory, 1gb, --maxmemory-policy, allkeys-lfu]

  node1:
    <<: *node
    hostname: node1
    command: [start, --data-dir, /data, --insecure, --redis, "redis:6379", --peer-addr, "node1:7403",
      --replication, "3", --join, "node1:7403,node2:7403,node3:7403",
      --grpc-addr, ":7400", --http-addr, ":7401", --resp-addr, ":7402"]
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7401:7401", "127.0.0.1:7402:7402"]
    volumes: [node1:/data]

  node2:
    <<: *node
    hostname: node2
    command: [start, --data-dir, /data, --insecure, --redis, "redis:6379", --peer-addr, "node2:7403",
      --replication, "3", --join, "node1:7403,node2:7403,node3:7403",
      --grpc-addr, ":7400", --http-addr, ":7401", --resp-addr, ":7402"]
    volumes: [node2:/data]

  node3:
    <<: *node
    hostname: node3
    command: [start, --data-dir, /data, --insecure, --redis, "redis:6379", --peer-addr, "node3:7403",
      --replication, "3", --join, "node1:7403,node2:7403,node3:7403",
      --grpc-addr, ":7400", --http-addr, ":7401", --resp-addr, ":7402"]
    volumes: [node3:/data]

  # The profile keeps `docker compose up` from running this service, so lost volumes never lead to a
  # new, empty cluster. `docker compose run init` starts the nodes and creates the cluster.
  init:
    <<: *node
    profiles: [init]
    restart: "no"
    depends_on: [node1, node2, node3]
    entrypoint: [/bin/liana]
    command: [cluster, init, --addr, "node1:7400"]

volumes:
  node1:
  node2:
  node3:
