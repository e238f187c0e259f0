# Metadata for the generated OpenAPI document.
openapiOptions:
  file:
    - file: liana/v1/admin.proto
      option:
        info:
          title: Liana
          version: v1
          description: |-
            Stores likes, follows and counters. 64-bit integers are encoded as strings. Unknown fields are rejected.

            Applications use Graph, Counters and Changes. Operators use Admin, Cluster and Cache. Activity serves
            Liana's own tools, and stays compatible for only one minor release.

            **Requests from this page read and change the real data of this cluster.** The examples use the default
            schema. If the cluster has API keys, enter one under Authorize.
          license:
            name: Apache License 2.0
        securityDefinitions:
          security:
            apiKey:
              type: TYPE_API_KEY
              in: IN_HEADER
              name: Authorization
              description: An API key, optionally preceded by "Bearer" and a space. Required only if the cluster has keys.
        security:
          - securityRequirement:
              apiKey: {}
