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
        securityDefinitions:
          security:
            apiKey:
              type: TYPE_API_KEY
              in: IN_HEADER
              name: Authorization
              description: Enter "Bearer" followed by a space and an API key. Required only if the cluster has keys.
        security:
          - securityRequirement:
              apiKey: {}
