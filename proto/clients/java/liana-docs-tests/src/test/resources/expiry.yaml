vertices: [{name: user}]
edges:
  - {name: mute, from: user, to: user}
