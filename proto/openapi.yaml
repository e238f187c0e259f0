# Metadata for the generated OpenAPI document.
openapiOptions:
  file:
    - file: liana/v1/admin.proto
      option:
        info:
          title: Liana
          version: v1
          description: Stores likes, follows and counters. 64-bit integers are encoded as strings. Unknown fields are rejected.
          license:
            name: Apache License 2.0
