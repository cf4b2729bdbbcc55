# Every value that can be combined with the others, each different from its default.
replicas: 5
founders: [eu-db-0, eu-db-1, eu-db-2, us-db-0, us-db-1, us-db-2]
decommissioned: [db-5]
image: {repository: "registry.example.com:5000/team/rondo", tag: "1.10", pullPolicy: Always}
imagePullSecrets: [{name: registry}]
secret: {existingSecret: cluster-secret}
tls: {existingSecret: certificate, hostNames: [db.example.com, .rondo.example.com]}
storage: {size: 1Ti, className: ssd}
resources:
  requests: {cpu: 2, memory: 4Gi}
  limits: {memory: 4Gi}
settings: {cache: 1GiB, auto-remove: "off", auto-join: false, plain-http: true, max-value: 10000000}
extraEnv: [{name: GOMEMLIMIT, value: 2GiB}]
clusterName: global
region: eu
join: ["us.example.com:7072", "[2001:db8::1]:7072"]
zone: "1"
spread: {zones: DoNotSchedule, hosts: ScheduleAnyway}
service: {type: LoadBalancer, annotations: {example.com/internal: "true"}}
networkPolicy:
  clients: [{podSelector: {matchLabels: {app: shop}}}]
  prometheus: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
  peers: [{ipBlock: {cidr: 10.2.0.0/16}}]
podMonitor: {enabled: true, existingSecret: metrics-user, interval: 1m, labels: {release: prometheus}}
prometheusRule: {enabled: true, disabledAlerts: [RondoSlow], labels: {release: prometheus}}
admin: {existingSecret: admin-user}
provision:
  buckets: {sessions: {resolve: lww, ttl: 24h}}
  users: {shop: {existingSecret: shop-user, grants: [write carts, read sessions]}}
backup:
  enabled: true
  interval: 30m
  time: "02:10"
  identitySecret: backup-key
  consistent: true
  keep: 48h,30d
  encryptTo: [age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p]
  users: true
  s3:
    url: s3://backups/db
    region: eu-west-1
    endpoint: https://s3.example.com
    existingSecret: s3-key
    caConfigMap: s3-ca
fullnameOverride: db
commonLabels: {team: storage, cost-center: "42"}
podLabels: {team: database}
podAnnotations: {example.com/restarted: "1"}
nodeSelector: {pool: database}
tolerations: [{key: dedicated, operator: Equal, value: database, effect: NoSchedule}]
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: In, values: [nvme]}]}]
priorityClassName: critical
serviceAccountName: database
podSecurityContext: {runAsUser: null, runAsGroup: null, fsGroup: 1000000}
