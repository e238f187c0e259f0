# Generates the HTTP routes and the OpenAPI document, which only the server uses.
version: v2
inputs:
  - directory: .
    paths: [liana]
plugins:
  - local: ["go", "run", "github.com/grpc-ecosystem/grpc-gateway/v2/protoc-gen-grpc-gateway@v2.35.0"]
    out: ../server/internal/web/routes
    opt: [standalone=true, module=github.com/lianadb/liana/proto/liana]
  - local: ["go", "run", "github.com/grpc-ecosystem/grpc-gateway/v2/protoc-gen-openapiv2@v2.35.0"]
    out: ../server/internal/web
    strategy: all
    opt: [allow_merge=true, merge_file_name=openapi, json_names_for_fields=false, openapi_configuration=openapi.yaml]
