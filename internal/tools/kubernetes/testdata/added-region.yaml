# A region that joins an existing cluster.
founders: 0
clusterName: rondo
region: us
join: ["eu.example.com:7072"]
secret: {existingSecret: cluster-secret}
networkPolicy:
  peers: [{ipBlock: {cidr: 10.1.0.0/16}}]
podMonitor: {existingSecret: metrics-user}
