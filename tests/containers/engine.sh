#!/usr/bin/env bash
# Starts Docker on the test host, and builds two images. pause:local has BusyBox, and redis:8 stands in for the
# official image.
. "$(dirname "$0")/lib.sh"

mkdir -p "$DOCKER_CONFIG/cli-plugins"
ln -s "$(command -v docker-compose)" "$DOCKER_CONFIG/cli-plugins"

# The Buildx of conda-forge reports no version, and Compose refuses one that is older than 0.17.
cat >"$DOCKER_CONFIG/cli-plugins/docker-buildx" <<'EOF'
#!/bin/sh
[ "$1" = docker-cli-plugin-metadata ] || exec docker-buildx "$@"
docker-buildx "$1" | sed 's/v0.0.0+unknown/v0.17.0/'
EOF
chmod +x "$DOCKER_CONFIG/cli-plugins/docker-buildx"

# The machine's own settings could name a data directory outside the test host.
rm -rf /etc/docker
daemon dockerd --storage-driver overlay2 --exec-opt native.cgroupdriver=cgroupfs
await docker info

stand_in pause:local
stand_in redis:8 redis-server redis-cli

# Like the official image, the stand-in accepts remote clients.
docker build --quiet --tag redis:8 - <<'EOF'
FROM redis:8
ENTRYPOINT ["/bin/sh", "-c", "exec \"$@\" --protected-mode no", "-"]
CMD ["redis-server"]
EOF
