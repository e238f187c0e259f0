name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # .ci/run needs root and Debian's packages, and the runner has neither. The tests of partitions
    # need privileges to create namespaces. The init process reaps the children of killed servers.
    container:
      image: golang:1.26-bookworm
      options: --privileged --init --shm-size 1g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The version of a build comes from the tags.
          persist-credentials: false
      # The workspace belongs to the runner's user, so Git would refuse to read it as root.
      - name: Trust the workspace
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      # .ci/deps uses micromamba for the programs that Debian lacks.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
          generate-run-shell: false
          post-cleanup: none
      - run: .ci/run
