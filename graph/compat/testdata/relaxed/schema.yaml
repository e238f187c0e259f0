vertices:
  - {name: user, metrics: [{name: likes_received, derived: {sum: like, over: published}}]}
  - {name: note, metrics: [{name: views}, {name: like}]}
rankings:
  - {name: most_viewed, metric: views}
  - {name: best, count: reacted_by, window: 1d, weights: {fire: 2}}
edges:
  - {name: like, from: user, to: note}
  - {name: published, from: user, to: note}
  - {name: reaction, from: user, to: note, labels: many, inverse: reacted_by}
