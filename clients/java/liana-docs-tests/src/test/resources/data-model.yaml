vertices: [{name: user}, {name: note}, {name: post, ids: string}]
edges:
  - {name: reaction, from: user, to: note, labels: many}
  - {name: mute, from: user, to: user}
  - {name: follow, from: user, to: user, conflicts: {by_time: 7d}}
  - {name: like, from: user, to: post}
