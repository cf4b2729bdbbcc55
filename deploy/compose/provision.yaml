# The buckets and users that the nodes of compose.secure.yaml create when they start. Each password
# file must be one of the nodes' secrets in that file. See docs/operations/provisioning.md.
users:
  prometheus:
    password_file: /run/secrets/prometheus-password
    grants: [observe]
