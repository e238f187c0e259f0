vertices:
  - {name: user}
  - {name: note, metrics: [{name: views, periods: {step: 1d, keep: 90d, time_zone: Europe/Berlin}}]}
  - {name: visitor}
  - {name: topic}
  - {name: record, ids: string}
  - name: site
    metrics:
      - {name: visitors, periods: {step: 1d, keep: 400d, time_zone: Europe/Berlin}}
      - name: views
        derived: {sum: views, over: hosts}
        periods: {step: 1d, keep: 90d, time_zone: Europe/Berlin}
edges:
  - {name: seen, from: visitor, to: note, ttl: 30d}
  - {name: vote, from: user, to: note, labels: one, allowed_labels: [up, down]}
  - {name: like, from: user, to: note}
  - {name: block, from: user, to: user}
  - {name: placeholder, from: user, to: user}
  - {name: top, from: topic, to: note}
  - {name: hot, from: topic, to: note}
  - {name: published, from: user, to: note}
  - {name: star, from: user, to: note, conflicts: {by_time: 7d}}
  - {name: subject, from: record, to: note, conflicts: {by_time: 7d}}
  - {name: hosts, from: site, to: note}
