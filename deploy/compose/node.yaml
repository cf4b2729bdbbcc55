# The node that all Compose files extend. It does not start without a cluster secret, and with one
# it requires TLS and passwords. Only the files in ../demo turn those off, on volumes of their own.
#
# Each file adds its ports and volumes. A secured cluster reads its settings from the untracked .env
# with "env_file", and mounts the untracked .secrets/nodes at /run/secrets.
services:
  node:
    image: ${RONDO_IMAGE:-rondo}
    pull_policy: never # the image is not on Docker Hub
    # .env also has variables for Compose. The node ignores them when they are empty, and is not
    # recreated when they change.
    environment:
      COMPOSE_PROFILES: ""
      RONDO_IMAGE: ""
      # Set only for the command that forms the cluster, so that empty volumes never form another.
      RONDO_FOUNDERS: ${RONDO_FOUNDERS:-}
    healthcheck:
      test: ["CMD", "rondo", "health", "--ready"]
      interval: 2s
      timeout: 3s
      retries: 5
      start_period: 10m # a new node is not ready until it has received its data
    restart: unless-stopped
    stop_grace_period: 30s
    logging: {driver: json-file, options: {max-size: 20m, max-file: "5"}}
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
