version: v2
modules:
  # The clients' dependencies and build output contain other .proto files.
  - path: .
    excludes: [clients]
lint:
  use: [MINIMAL]
