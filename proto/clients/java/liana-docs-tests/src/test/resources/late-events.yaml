vertices: [{name: user}]
edges:
  - {name: follow, from: user, to: user, conflicts: {by_time: 7d}}
