#!/usr/bin/env bash
# Starts Docker on the test host, and builds two images. pause:local has BusyBox, and redis:7 stands in for the
# official image.
. "$(dirname "$0")/lib.sh"

mkdir -p "$DOCKER_CONFIG/cli-plugins"
for plugin in docker-buildx docker-compose; do
  ln -s "$(command -v $plugin)" "$DOCKER_CONFIG/cli-plugins"
done

# The machine's own settings could name a data directory outside the test host.
rm -rf /etc/docker
daemon dockerd --storage-driver overlay2 --exec-opt native.cgroupdriver=cgroupfs
await docker info

stand_in pause:local
stand_in redis:7 redis-server redis-cli

# Like the official image, the stand-in accepts remote clients.
docker build --quiet --tag redis:7 - <<'EOF'
FROM redis:7
ENTRYPOINT ["/bin/sh", "-c", "exec \"$@\" --protected-mode no", "-"]
CMD ["redis-server"]
EOF
