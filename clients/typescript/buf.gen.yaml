version: v2
clean: true
inputs:
  - directory: ../../proto
    paths:
      - ../../proto/liana/v1/changes.proto
      - ../../proto/liana/v1/counters.proto
      - ../../proto/liana/v1/graph.proto
      - ../../proto/liana/v1/multiplexer.proto
plugins:
  - local: protoc-gen-ts_proto
    out: src/gen
    strategy: all
    opt:
      - forceLong=bigint
      - stringEnums=true
      - enumsAsLiterals=true
      - outputServices=generic-definitions
      - outputServices=grpc-js
      - outputJsonMethods=false
      - useExactTypes=false
      - exportCommonSymbols=false
