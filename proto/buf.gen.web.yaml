# Generates the HTTP routes and the OpenAPI document, which only the server uses.
version: v2
inputs:
  - directory: .
    paths: [liana]
plugins:
  - local: ["go", "run", "github.com/grpc-ecosystem/grpc-gateway/v2/protoc-gen-grpc-gateway@v2.35.0"]
    out: ../server/internal/web/routes
    opt: [standalone=true, module=github.com/lianadb/liana/proto/liana]
  - local: ["go", "run", "./protoc-gen-openapi"]
    out: ../server/internal/web/static
    strategy: all
