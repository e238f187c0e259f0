vertices:
  - name: user
    metrics:
      - {name: likes_received, derived: {sum: like, over: published}}
      - {name: views_received, derived: {sum: views, over: published}}
  - name: note
    metrics: [{name: views, periods: {step: 1d, keep: 90d, time_zone: Europe/Berlin}}, {name: claps}]
edges:
  - {name: published, from: user, to: note}
  - {name: follow, from: user, to: user}
  - {name: like, from: user, to: note, inverse: liked_by}
  - {name: favorite, from: user, to: note}
  - {name: bought, from: user, to: note}
  - {name: reaction, from: user, to: note, labels: many, allowed_labels: [heart, fire, laugh, wow, sad]}
rankings:
  - {name: hot_notes, count: liked_by, window: 24h}
  - {name: most_viewed, metric: views, window: this_week}
