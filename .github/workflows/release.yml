# Tests, tags and publishes the head of main. .ci/release has the steps, and describes the secrets of the
# environment "release". After a failure, use "Re-run failed jobs", which keeps the artifacts.
name: Release
run-name: Release ${{ inputs.version }}

on:
  workflow_dispatch:
    inputs:
      version:
        description: The version, such as v0.1.0 or v0.1.0-rc.1
        required: true

permissions:
  contents: read

concurrency: publication

env:
  TAG: ${{ inputs.version }}
  OCI_REGISTRY: ${{ vars.OCI_REGISTRY }}
  MAVEN_CENTRAL_URL: ${{ vars.MAVEN_CENTRAL_URL }}
  UV_PUBLISH_URL: ${{ vars.UV_PUBLISH_URL }}
  UV_PUBLISH_CHECK_URL: ${{ vars.UV_PUBLISH_CHECK_URL }}
  NPM_REGISTRY_URL: ${{ vars.NPM_REGISTRY_URL }}
  UV_PACKAGE: uv==0.12.21 # The runner has the other tools that upload.

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    environment: release
    permissions:
      contents: read
      packages: read
    steps:
      - name: Check that the workflow was started on main
        run: test "$GITHUB_REF" = refs/heads/main
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: pipx install "$UV_PACKAGE"
      - run: .ci/release check "$TAG"
        env:
          GH_TOKEN: ${{ github.token }}
          GPG_KEY: ${{ secrets.GPG_KEY }}
          GPG_PASSPHRASE: ${{ secrets.GPG_PASSPHRASE }}
          MAVEN_CENTRAL_TOKEN: ${{ secrets.MAVEN_CENTRAL_TOKEN }}
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}
          PYPI_TOKEN: ${{ secrets.PYPI_TOKEN }}

  ci:
    needs: check
    uses: ./.github/workflows/ci.yml

  build:
    needs: check
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    outputs:
      artifact: ${{ steps.upload.outputs.artifact-id }}
    # ci.yml explains the container. Its tag follows the newest patch release of Go, whose security fixes the
    # programs need. This job restores no cache, because other workflows can write to those.
    container:
      image: golang:1.27-bookworm
      options: --privileged --init --shm-size 1g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The rehearsal pushes the history to a local repository.
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: .ci/deps --long
      - run: .ci/release build "$TAG"
      # Later jobs download the artifact by its ID, so the dependencies of tests cannot replace it.
      - id: upload
        uses: actions/upload-artifact@v4
        with:
          name: dist-${{ github.run_attempt }}
          path: dist
      - name: Publish these artifacts to local servers, and use them
        run: LIANA_RELEASE="$TAG" make test-long-release

  smoke-test:
    needs: build
    strategy:
      matrix:
        include:
          - { platform: linux-amd64, runner: ubuntu-24.04 }
          - { platform: linux-arm64, runner: ubuntu-24.04-arm }
          - { platform: darwin-amd64, runner: macos-15-intel }
          - { platform: darwin-arm64, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          artifact-ids: ${{ needs.build.outputs.artifact }}
          path: dist
      - run: tar -x -f dist/liana-*-${{ matrix.platform }}.tar.gz -C "$RUNNER_TEMP"
      - run: .ci/smoke-test "$RUNNER_TEMP"/liana-*-${{ matrix.platform }}

  # Only this job can write to the repository, and it runs none of the build's dependencies.
  publish:
    needs: [ci, build, smoke-test]
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    environment: release
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5 # It keeps the credentials with which Git pushes the tags.
      - uses: actions/download-artifact@v5
        with:
          artifact-ids: ${{ needs.build.outputs.artifact }}
          path: dist
      - run: pipx install "$UV_PACKAGE"
      - run: .ci/release publish "$TAG"
        env:
          GH_TOKEN: ${{ github.token }}
          GPG_KEY: ${{ secrets.GPG_KEY }}
          GPG_PASSPHRASE: ${{ secrets.GPG_PASSPHRASE }}
          MAVEN_CENTRAL_TOKEN: ${{ secrets.MAVEN_CENTRAL_TOKEN }}
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}
          PYPI_TOKEN: ${{ secrets.PYPI_TOKEN }}
