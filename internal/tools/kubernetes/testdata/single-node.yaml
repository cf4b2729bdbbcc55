# One node with a given secret and certificate, users, metrics, alerts, and backups to a volume.
replicas: 1
founders: 1
region: eu
secret: {value: 5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a}
tls: {existingSecret: certificate, hostNames: [db.example.com]}
networkPolicy: {enabled: false}
podMonitor: {enabled: true, existingSecret: metrics-user}
prometheusRule: {enabled: true}
admin: {existingSecret: admin-user}
provision:
  buckets: {sessions: {resolve: lww, ttl: 24h}}
  users: {shop: {existingSecret: shop-user, grants: [write carts, read sessions]}}
backup: {enabled: true, interval: "off", existingClaim: backups}
