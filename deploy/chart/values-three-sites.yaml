# One cluster over the three zones of a Kubernetes cluster: docs/operate/sites.md.

nodes:
  # Two in each zone, so that a lost node is rebuilt in its own.
  replicas: 6
  spread: required

router:
  # The minimum: one in each zone.
  replicas: 3

service:
  trafficDistribution: PreferClose
