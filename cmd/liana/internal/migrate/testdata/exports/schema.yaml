# The schema of the exports beside this file. The metric has the longest keep, because the dates of the files are fixed.
vertices:
  - name: user
  - name: note
    ids: string
    metrics:
      - {name: views, periods: {step: 30d, keep: 3650d, since: "2023-12-19T00:00:00Z"}}
      - {name: shares}
edges:
  - {name: like, from: user, to: note}
  - {name: friend, from: user, to: user, symmetric: true}
  - {name: react, from: user, to: note, labels: many}
