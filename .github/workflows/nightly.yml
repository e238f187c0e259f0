name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        shell: bash
        run: |
          echo '::notice::The parts named containers* did not run. They need cgroup v1, which hosted runners lack.'
          parts=$(make -s list-long | grep -v '^containers' | jq -Rnc '[inputs]')
          echo "parts=$parts" >>"$GITHUB_OUTPUT"

  part:
    name: ${{ matrix.part }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # ci.yml explains the container. These jobs save no caches, which would evict those of CI.
    container:
      image: golang:1.27-bookworm
      options: --privileged --init --shm-size 1g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The version of a build comes from the tags.
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: make test-long-${{ matrix.part }} FUZZTIME=25s FAULTS=3000 SOAK=15m
      - name: Keep the failing inputs
        if: failure() && matrix.part == 'fuzz'
        uses: actions/upload-artifact@v4
        with:
          name: fuzz-inputs
          path: "**/testdata/fuzz"

  vulnerabilities:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      - run: make vuln-check

  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      - run: make build
      - run: make test
      - run: make dist ARTIFACTS=archives PLATFORMS=darwin-arm64
      - run: tar -x -f dist/liana-*-darwin-arm64.tar.gz -C "$RUNNER_TEMP"
      - run: .ci/smoke-test "$RUNNER_TEMP"/liana-*-darwin-arm64
