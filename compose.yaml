# Runs Liana for development: a gateway that serves clients, a Redis cache and one storage node.
#
#   docker compose up --wait
#
# The ports are published only on loopback, and there is no TLS. Any container in this network has
# full access through the peer ports, even if you create API keys. See deploy/README.md.
name: liana

x-node: &node
  image: liana
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 60s
  healthcheck:
    test: [CMD, liana, status, --ready]
    interval: 5s
    start_period: 2m

services:
  gateway:
    <<: *node
    command: >-
      start --insecure --roles gateway --peer-addr gateway:7403 --join storage:7403
      --redis redis:6379 --memory 512MiB
    ports: ["127.0.0.1:7400-7402:7400-7402"]
    # The gateway stores nothing. The volume keeps what your commands write, such as backups.
    volumes: [files:/data]
    depends_on:
      storage: {condition: service_healthy}

  # If its volume is empty, this node creates a new cluster. A running gateway is then unhealthy
  # until it has restarted itself. To restore a backup instead, add --await-init below, and run:
  #
  #   docker compose up -d storage
  #   docker compose run --rm --no-deps --entrypoint liana gateway restore backups --addr storage:7400
  storage:
    <<: *node
    build:
      context: .
      args: [GO_IMAGE, GOPROXY] # These come from your environment, if they are set.
    command: start --insecure --peer-addr storage:7403 --redis redis:6379 --memory 1GiB
    volumes: [storage:/data]
    depends_on:
      redis: {condition: service_healthy}

  redis:
    image: redis:8
    restart: unless-stopped
    command: >-
      redis-server --save '' --appendonly no --repl-diskless-load swapdb --maxmemory 256mb
      --maxmemory-policy volatile-lfu --lfu-log-factor 1 --maxmemory-samples 10
    healthcheck:
      test: [CMD, redis-cli, ping]
      interval: 5s

volumes:
  files:
  storage:
