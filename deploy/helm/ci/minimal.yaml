# `make deploy-check` and the tests render the chart with each file in this directory.
image: {repository: liana, tag: test}
insecure: true
replication: 1
storage: {replicas: 1}
gateway: {replicas: null}
