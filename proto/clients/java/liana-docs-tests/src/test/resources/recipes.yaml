vertices: [{name: user}, {name: note}]
edges:
  - {name: vote, from: user, to: note, labels: one, allowed_labels: [up, down]}
