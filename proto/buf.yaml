version: v2
modules:
  # The clients' dependencies and build output contain other .proto files.
  - path: .
    excludes: [clients]
lint:
  use: [MINIMAL]
breaking:
  # FILE protects the binary encoding, the JSON names and the generated code.
  use: [FILE]
  ignore: [google]
