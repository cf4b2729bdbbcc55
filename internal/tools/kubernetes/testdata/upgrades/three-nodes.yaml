# On top of single-node.yaml.
replicas: 3
expect: 3
