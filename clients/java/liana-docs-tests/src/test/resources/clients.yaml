vertices: [{name: user}, {name: note, metrics: [{name: views, periods: {step: 1d, keep: 90d}}]}]
edges: [{name: like, from: user, to: note}]
