# Generates the API reference. The paths are relative to the root of the repository.
version: v2
inputs:
  - directory: proto
    paths: [proto/liana]
plugins:
  - local: ["go", "run", "github.com/pseudomuto/protoc-gen-doc/cmd/protoc-gen-doc@v1.5.1"]
    out: .ci/docs/generated
    strategy: all
    opt: [.ci/docs/api.md.tmpl, api.md]
