# Builds the artifacts of a tag and attaches them to a draft release. A maintainer publishes the draft.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The version of a build comes from the tags.
          persist-credentials: false
      # The programs contain the standard library, so they need the newest patch release for its security
      # fixes. go.mod names the oldest release, and without check-latest the runner would use its own copy.
      - uses: actions/setup-go@v6
        with:
          go-version: 1.26.x
          check-latest: true
          cache: false
      - run: make dist VERSION="$GITHUB_REF_NAME"
      - name: Record the versions of the build tools
        run: |
          {
            echo 'These tools reproduce the files:'
            echo '```'
            go version
            helm version --short
            mvn --batch-mode --version
            python3 --version
            echo "Node.js $(node --version)"
            echo '```'
          } >notes.md
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: |
            dist
            notes.md

  # Only this job can write to the repository, and it runs none of the build's dependencies.
  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file notes.md dist/*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
