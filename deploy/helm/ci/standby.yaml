# A standby region, which joins a release in another Kubernetes cluster.
image: {repository: liana, tag: test}
insecure: true
replication: 1
storage: {replicas: 1}
region: west
join: ["liana-storage-0.liana-storage.social.svc.east.example:7403"]
networkPolicy:
  peers:
    - ipBlock: {cidr: 10.1.0.0/16}
