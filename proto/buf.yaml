version: v2
lint:
  use: [MINIMAL]
breaking:
  # FILE protects the binary encoding, the JSON names and the generated code.
  use: [FILE]
  ignore: [google]
