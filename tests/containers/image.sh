#!/usr/bin/env bash
# Builds the image "liana" on the test host, after engine.sh. It uses the Dockerfile, but replaces the stage that
# compiles with the programs in a directory.
#
#   image.sh DIR
. "$(dirname "$0")/lib.sh"

docker build --quiet --tag programs:local --file - "${1:?name the directory that has lianad and liana}" <<'EOF'
FROM scratch
COPY lianad liana /bin/
EOF
docker build --quiet --tag liana --build-arg GO_IMAGE=pause:local --build-arg PROGRAMS=programs:local \
  "$(dirname "$0")/../.."
docker rmi programs:local
