vertices: [{name: user}, {name: note}, {name: visitor}]
edges:
  - {name: seen, from: visitor, to: note, ttl: 30d}
  - {name: vote, from: user, to: note, labels: one, allowed_labels: [up, down]}
