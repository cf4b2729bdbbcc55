# One node with a given secret and certificate, metrics, alerts, and backups to a volume.
replicas: 1
founders: 1
region: eu
secret: {value: 5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a}
tls: {existingSecret: certificate, hostNames: [db.example.com]}
networkPolicy: {enabled: false}
podMonitor: {enabled: true, existingSecret: metrics-user}
prometheusRule: {enabled: true}
backup: {enabled: true, existingSecret: backup-user, existingClaim: backups}
