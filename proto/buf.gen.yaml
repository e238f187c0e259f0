version: v2
inputs:
  - directory: .
    paths: [catalog, liana, peer] # The code for google/api comes from genproto.
plugins:
  - local: ["go", "run", "google.golang.org/protobuf/cmd/protoc-gen-go@v1.36.12"]
    out: .
    opt: paths=source_relative
  - local: ["go", "run", "google.golang.org/grpc/cmd/protoc-gen-go-grpc@v1.6.2"]
    out: .
    opt: paths=source_relative
  # Generates faster encoders and decoders for frequently used messages. See package protocodec.
  - local: ["go", "run", "./onepass/protoc-gen-onepass"]
    out: .
    opt: paths=source_relative
    types: [liana.v1.Graph, liana.v1.Counters, liana.v1.Changes, liana.v1.CallFrame, peer.v1.Request, peer.v1.Response]
    # buf treats the files of nested messages as imports.
    include_imports: true
    exclude_types: [google.api]
