# On top of single-node.yaml.
replicas: 3
founders: 3
