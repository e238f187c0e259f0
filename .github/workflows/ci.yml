name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call: # release.yml

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      stages: ${{ steps.list.outputs.stages }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        shell: bash
        run: |
          stages=$(.ci/run --list | jq -Rnc '[inputs]')
          echo "stages=$stages" >>"$GITHUB_OUTPUT"

  stage:
    name: ${{ matrix.stage }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.list.outputs.stages) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # .ci/run --all needs root and Debian's packages, and the runner has neither. The tests of partitions
    # need privileges to create namespaces. The init process reaps the children of killed servers.
    container:
      image: golang:1.27-bookworm
      options: --privileged --init --shm-size 1g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The version of a build comes from the tags.
          persist-credentials: false
      - uses: ./.github/actions/setup
      - id: go
        run: echo "version=$(go env GOVERSION)" >>"$GITHUB_OUTPUT"
      # Java takes the home directory from the user database, and ignores the HOME that the runner sets.
      - id: java
        run: echo "home=$(getent passwd "$(id -u)" | cut -d ':' -f 6)" >>"$GITHUB_OUTPUT"
      # The stages compile with different flags, so each has a cache. It is replaced when a dependency changes.
      - uses: actions/cache@v4
        with:
          key: >-
            ${{ matrix.stage }}-${{ steps.go.outputs.version }}-${{
            hashFiles('Makefile', '.ci/**/*.mk', '**/go.sum', '**/pom.xml', '**/package-lock.json') }}
          path: |
            /go/pkg/mod
            ${{ steps.java.outputs.home }}/.m2/repository
            ~/.cache
            ~/.npm
      - run: .ci/run --all ${{ matrix.stage }}
        env:
          LIANA_TEST_RESULTS: /tmp/results.json
      - uses: actions/upload-artifact@v4
        with:
          name: results-${{ matrix.stage }}
          path: /tmp/results.json
          if-no-files-found: error
          overwrite: true

  # This is the job to require for a merge. GitHub counts a skipped job as passed, so it always runs.
  result:
    needs: stage
    if: always()
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - name: Check that every stage passed
        run: test "$RESULT" = success
        env:
          RESULT: ${{ needs.stage.result }}
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      - uses: actions/download-artifact@v5
        with:
          pattern: results-*
          path: /tmp/results
      - name: Check that no test was skipped in every stage
        run: |
          cat /tmp/results/*/results.json >/tmp/all.json
          go run .ci/testlog/main.go check /tmp/all.json .ci/allowed-skips
