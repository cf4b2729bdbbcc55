# The buckets and users that the nodes create when they start. They read the copy in .secrets/nodes.
# See docs/operations/authentication.md.
users:
  prometheus:
    password_file: prometheus-password
    grants: [observe]
