# Adds TLS, passwords and nightly backups to compose.yaml. It needs Compose 2.24.4 or later, and the
# files in .secrets, which docs/operations/runbook.md creates.

# A project of its own, so that a command that omits this file cannot open the cluster to everyone.
name: rondo-secure

x-backups: &backups ${RONDO_BACKUP_DIR:-./.backups-secure}:/backups

x-node: &node
  environment:
    RONDO_PLAIN_HTTP: "false"
    RONDO_ANONYMOUS: none
    RONDO_ADMIN_PASSWORD_FILE: /run/secrets/admin-password
    RONDO_PROVISION_FILE: /etc/rondo/provision.yaml
    RONDO_HTTP_NAMES: ${RONDO_HTTP_NAMES:-localhost} # names and addresses for the certificate
    RONDO_BACKUP_INTERVAL: ${RONDO_BACKUP_INTERVAL:-24h}
    RONDO_BACKUP_USERS: "true"
  secrets: [admin-password, prometheus-password]
  volumes: ["./compose/provision.yaml:/etc/rondo/provision.yaml:ro", *backups]

services:
  n1: *node
  n2: *node
  n3: *node
  n4: *node
  n5: *node
  prepare-backups:
    volumes: [*backups]
  lb:
    ports: !override ["${RONDO_LB_ADDRESS:-127.0.0.1}:${RONDO_PORT_LB-7060}:7060"]
  prometheus:
    secrets: [prometheus-password, ca.pem]
    volumes: ["./compose/prometheus.secure.yml:/etc/prometheus/prometheus.yml:ro"]

secrets:
  admin-password: {file: .secrets/admin-password}
  prometheus-password: {file: .secrets/prometheus-password}
  ca.pem: {file: .secrets/ca.pem}
