vertices: [{name: user}, {name: note}]
edges:
  - {name: reaction, from: user, to: note, labels: many}
  - {name: rating, from: user, to: note, labels: one, allowed_labels: ['1', '2', '3', '4', '5']}
