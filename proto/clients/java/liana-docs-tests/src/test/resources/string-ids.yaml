vertices: [{name: user, ids: string}, {name: post, ids: string}]
edges:
  - {name: like, from: user, to: post}
