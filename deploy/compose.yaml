# A three-node cluster that bootstraps automatically.
#   docker compose -f deploy/compose.yaml up -d --build --wait
#   curl -X PUT localhost:7070/v1/kv/carts/alice -d '{"items":["tea"]}'
#   curl localhost:7090/v1/kv/carts/alice
# "down" keeps the data. "down -v" deletes it, but keeps the backups.
#
# The profiles "scale", "lb" and "monitoring" add services, and compose.secure.yaml adds TLS and
# passwords. Apply a new image or new settings with compose-upgrade.sh, which restarts one node at a
# time. See docs/operations/docker-compose.md.
#
# There is no top-level "name", because Debian 12's docker-compose 1.29 rejects it.

x-rondo: &rondo
  image: ${RONDO_IMAGE:-rondo}
  pull_policy: never # the image is not on Docker Hub
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *rondo
  environment:
    # The nodes can start in any order. The ring is created once, when all founders are up.
    RONDO_JOIN: n1:7072,n2:7072,n3:7072
    RONDO_FOUNDERS: n1,n2,n3 # do not change this when you add nodes
    # The cluster secret authenticates and encrypts peer traffic. The first node generates it.
    RONDO_SECRET_FILE: /secret/cluster
    # No TLS and no passwords. This is safe only because the ports are published on loopback.
    RONDO_PLAIN_HTTP: "true"
    RONDO_ANONYMOUS: admin
    # A node that starts with an empty volume need not wait long: its predecessor cannot return.
    RONDO_AUTO_REPLACE: 5s
    RONDO_BACKUP_TO: /backups
    RONDO_BACKUP_INTERVAL: ${RONDO_BACKUP_INTERVAL:-off}
    RONDO_BACKUP_KEEP: ${RONDO_BACKUP_KEEP:-24h,7d,12w}
  depends_on:
    prepare-backups: {condition: service_completed_successfully}
  healthcheck:
    test: ["CMD", "rondo", "health", "--ready"]
    interval: 2s
    timeout: 3s
    retries: 5
    start_period: 10m # a new node is not ready until it has received its data
  restart: unless-stopped
  stop_grace_period: 30s

x-backups: &backups ${RONDO_BACKUP_DIR:-./.backups}:/backups

x-companion: &companion
  restart: unless-stopped
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  n1:
    <<: *node
    hostname: n1
    ports: ["127.0.0.1:${RONDO_PORT_1-7070}:7070"]
    volumes: ["n1:/data", "secret:/secret", *backups]
  n2:
    <<: *node
    hostname: n2
    ports: ["127.0.0.1:${RONDO_PORT_2-7080}:7070"]
    volumes: ["n2:/data", "secret:/secret", *backups]
  n3:
    <<: *node
    hostname: n3
    ports: ["127.0.0.1:${RONDO_PORT_3-7090}:7070"]
    volumes: ["n3:/data", "secret:/secret", *backups]
  n4:
    <<: *node
    profiles: [scale]
    hostname: n4
    ports: ["127.0.0.1:${RONDO_PORT_4-7100}:7070"]
    volumes: ["n4:/data", "secret:/secret", *backups]
  n5:
    <<: *node
    profiles: [scale]
    hostname: n5
    ports: ["127.0.0.1:${RONDO_PORT_5-7110}:7070"]
    volumes: ["n5:/data", "secret:/secret", *backups]

  # Docker creates the backup directory for root. This gives it to the nodes' user, and exits.
  prepare-backups:
    <<: *rondo
    build: # the nodes share this image
      context: ..
      dockerfile: deploy/Dockerfile
    command: [backup, prepare, /backups, --owner=65532]
    user: "0"
    cap_add: [CHOWN, DAC_OVERRIDE]
    network_mode: none
    healthcheck: {disable: true}
    tmpfs: [/data] # instead of an anonymous volume
    volumes: [*backups]

  lb:
    <<: *companion
    profiles: [lb]
    image: ${HAPROXY_IMAGE:-haproxy:3.2-alpine}
    ports: ["127.0.0.1:${RONDO_PORT_LB-7060}:7060"]
    volumes: ["./compose/haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro"]

  prometheus:
    <<: *companion
    profiles: [monitoring]
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v3.5.0}
    ports: ["127.0.0.1:${PROMETHEUS_PORT-9090}:9090"]
    volumes:
      - ./compose/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./prometheus/rules.yaml:/etc/prometheus/rules.yaml:ro
      - prometheus:/prometheus

  grafana:
    <<: *companion
    profiles: [monitoring]
    image: ${GRAFANA_IMAGE:-grafana/grafana:12.1.0}
    environment: # a read-only dashboard, without accounts
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_BASIC_ENABLED: "false"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/rondo.json
    ports: ["127.0.0.1:${GRAFANA_PORT-3000}:3000"]
    volumes:
      - ./compose/grafana-datasource.yaml:/etc/grafana/provisioning/datasources/rondo.yaml:ro
      - ./grafana/rondo.json:/etc/grafana/rondo.json:ro

volumes:
  n1:
  n2:
  n3:
  n4:
  n5:
  secret:
  prometheus:
