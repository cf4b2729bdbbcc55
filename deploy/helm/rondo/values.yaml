# Number of nodes: 1 for development, or at least 3. To decrease it, see `decommissioned`.
replicas: 3

# The nodes that bootstrap the cluster: a number N for the first N pods, or a list of node names. Set it
# to `replicas` when you install, and leave it unchanged when you scale. Use 0 to join an existing
# cluster through `join`.
founders: 3

# Pods that have completed `rondo leave`, such as `[rondo-4]`. An upgrade that decreases `replicas`
# is refused unless it lists every pod that it would delete.
decommissioned: []

image:
  # Image name, including your registry.
  repository: ghcr.io/rondodb/rondo
  # Image tag. Empty means the version of the chart.
  tag: ""
  # `IfNotPresent`, `Always` or `Never`.
  pullPolicy: IfNotPresent

# Secrets for pulling the image, such as `[{name: registry}]`.
imagePullSecrets: []

secret:
  # Secret that has the cluster secret under the key `cluster`. Set either this or `secret.value`.
  existingSecret: ""
  # The cluster secret itself, from `openssl rand -hex 32`. During a rotation, one secret per line.
  value: ""

tls:
  # Secret with the keys `tls.crt` and `tls.key` that the client API serves. Empty means
  # certificates from Rondo's own CA.
  existingSecret: ""
  # Public DNS names under which clients reach the cluster, such as that of a load balancer.
  hostNames: []

storage:
  # Size of each node's volume, in `Mi`, `Gi` or `Ti`.
  size: 20Gi
  # Storage class. Empty means the default class.
  className: ""

# Resources of each node. There is no CPU limit, because throttling causes latency spikes.
resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 1Gi}

# Other node settings by name, such as `{cache: 512MiB, auto-remove: "off"}`.
settings: {}

# Environment variables of the nodes, such as `GOMEMLIMIT`. For `RONDO_*`, use `settings`.
extraEnv: []

# Name of the Rondo cluster, which must be the same in all its regions. Empty means the name of the
# StatefulSet. It cannot be changed later.
clusterName: ""

# Region of this release's nodes, for a cluster with several. It also becomes the prefix of the node
# names. It cannot be changed later.
region: ""

# Gossip addresses of nodes outside this release, such as `["us.example.com:7072"]`.
join: []

# Zone of all nodes of this release. Empty means the pod's label `topology.kubernetes.io/zone`,
# which Kubernetes 1.35 and later copies from the machine.
zone: ""

spread:
  # What to do if pods cannot be spread evenly over zones: `ScheduleAnyway` or `DoNotSchedule`.
  zones: ScheduleAnyway
  # The same for machines.
  hosts: DoNotSchedule

service:
  # Type of the client Service: `ClusterIP`, `NodePort` or `LoadBalancer`.
  type: ClusterIP
  # Annotations of the client Service.
  annotations: {}

networkPolicy:
  # Restrict the replication and gossip ports to the nodes.
  enabled: true
  # Sources that may use the client API, as in the `from` of a NetworkPolicy. Empty means all. The
  # nodes are always allowed.
  clients: []
  # Sources that scrape the metrics. Required if `networkPolicy.clients` and the PodMonitor are set.
  prometheus: []
  # Sources of the nodes outside this release, which may use all ports. Required with `join`.
  peers: []

podMonitor:
  # Create a PodMonitor for the Prometheus Operator.
  enabled: false
  # Secret with the keys `username`, `password` and `ca.crt`, for a user with `--observe`.
  existingSecret: ""
  # Scrape interval.
  interval: 15s
  # Labels by which your Prometheus selects PodMonitors.
  labels: {}

prometheusRule:
  # Create a PrometheusRule with Rondo's alerts. Requires the PodMonitor.
  enabled: false
  # Alerts to leave out, such as `[RondoBackupMissing]`.
  disabledAlerts: []
  # Labels by which your Prometheus selects PrometheusRules.
  labels: {}

admin:
  # Secret that has the password of the user `admin` under the key `password`.
  existingSecret: ""

provision:
  # Buckets to create, with their settings, such as `{sessions: {resolve: lww, ttl: 24h}}`.
  buckets: {}
  # Users to create, such as `{shop: {existingSecret: shop-user, grants: [write carts]}}`. Each
  # Secret has the key `password`.
  users: {}

backup:
  # Let the nodes back up the cluster.
  enabled: false
  # Time between backups, or `"off"` to back up only on request.
  interval: 24h
  # Time of day in UTC from which the interval counts, such as `"02:30"`. Empty means midnight.
  time: ""
  # Retention policy, in hours, days and weeks. Empty keeps all backups.
  keep: 24h,7d,12w
  # Public keys of age to which backups are encrypted. Empty means no encryption.
  encryptTo: []
  # Secret that has a private key of age under the key `identity`, to restore encrypted backups.
  identitySecret: ""
  # In encrypted backups, also store users in a form that needs no cluster secret.
  users: false
  # Fail scheduled backups that cannot keep transactions whole, as during an upgrade.
  consistent: false
  # PersistentVolumeClaim to back up to, which all nodes mount (`ReadWriteMany`). Set either this or
  # `backup.s3.url`.
  existingClaim: ""
  s3:
    # Location in S3, such as `s3://my-bucket/rondo`.
    url: ""
    # Region of the S3 bucket.
    region: ""
    # URL of an S3-compatible service. Empty means AWS.
    endpoint: ""
    # Secret with the keys `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. Empty means the IAM role
    # of the service account or the machine.
    existingSecret: ""
    # ConfigMap with the key `ca.crt`, if the endpoint's certificate is from a private CA.
    caConfigMap: ""

# Name of the StatefulSet, and prefix of all other names. Empty means the release name, followed by
# `-rondo` unless it contains that word. It cannot be changed later.
fullnameOverride: ""

# Labels of all objects and pods.
commonLabels: {}

# Labels of the nodes' pods.
podLabels: {}

# Annotations of the nodes' pods.
podAnnotations: {}

# Node selector of the nodes' pods.
nodeSelector: {}

# Tolerations of the nodes' pods.
tolerations: []

# Affinity of the nodes' pods.
affinity: {}

# Priority class of the nodes' pods.
priorityClassName: ""

# Existing service account of the nodes' pods. Rondo does not use the Kubernetes API.
serviceAccountName: ""

# Security context of the pods. Where the platform assigns IDs, set the three IDs to `null`.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
