# One cluster with two primary regions, eu and us, of three nodes each. It bootstraps automatically.
#   docker compose -f deploy/compose.regions.yaml up -d --build --wait
#   curl -X PUT 'localhost:7070/v1/kv/carts/alice?consistency=local' -d '{"items":["tea"]}'    # in eu
#   curl 'localhost:7100/v1/kv/carts/alice?consistency=local'                                  # in us
#   docker compose -f deploy/compose.regions.yaml stop eu1 eu2 eu3    # us still serves consistency=local
# There is no added latency between the regions. To simulate it, use "rondo dev --regions eu,us".
# "down" keeps the data, "down -v" deletes it.

name: rondo-regions # so that it shares no volume or network with compose.yaml

x-environment: &environment
  # Bootstrap with all six nodes, so that the first ring includes both regions.
  RONDO_JOIN: eu1:7072,eu2:7072,eu3:7072,us1:7072,us2:7072,us3:7072
  RONDO_FOUNDERS: eu1,eu2,eu3,us1,us2,us3 # do not change this when you add nodes
  # All regions share one cluster secret. The first node to start generates it.
  RONDO_SECRET_FILE: /secret/cluster
  # Disable TLS and authentication for clients. This is safe only because the ports are published
  # on loopback. Remove both lines before you publish them on another interface.
  RONDO_PLAIN_HTTP: "true"
  RONDO_ANONYMOUS: admin
  RONDO_CACHE: 128MiB # six nodes share this machine

x-node: &node
  image: ${RONDO_IMAGE:-rondo}
  pull_policy: never # the image is not on Docker Hub
  healthcheck:
    test: ["CMD", "rondo", "health", "--ready"]
    interval: 2s
    timeout: 3s
    retries: 5
    start_period: 60s
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  eu1:
    <<: *node
    build: # all six nodes share this image
      context: ..
      dockerfile: deploy/Dockerfile
    hostname: eu1
    environment: {<<: *environment, RONDO_REGION: eu}
    ports: ["127.0.0.1:${RONDO_PORT_1-7070}:7070"]
    volumes: ["eu1:/data", "secret:/secret"]
  eu2:
    <<: *node
    hostname: eu2
    environment: {<<: *environment, RONDO_REGION: eu}
    ports: ["127.0.0.1:${RONDO_PORT_2-7080}:7070"]
    volumes: ["eu2:/data", "secret:/secret"]
  eu3:
    <<: *node
    hostname: eu3
    environment: {<<: *environment, RONDO_REGION: eu}
    ports: ["127.0.0.1:${RONDO_PORT_3-7090}:7070"]
    volumes: ["eu3:/data", "secret:/secret"]
  us1:
    <<: *node
    hostname: us1
    environment: {<<: *environment, RONDO_REGION: us}
    ports: ["127.0.0.1:${RONDO_PORT_4-7100}:7070"]
    volumes: ["us1:/data", "secret:/secret"]
  us2:
    <<: *node
    hostname: us2
    environment: {<<: *environment, RONDO_REGION: us}
    ports: ["127.0.0.1:${RONDO_PORT_5-7110}:7070"]
    volumes: ["us2:/data", "secret:/secret"]
  us3:
    <<: *node
    hostname: us3
    environment: {<<: *environment, RONDO_REGION: us}
    ports: ["127.0.0.1:${RONDO_PORT_6-7120}:7070"]
    volumes: ["us3:/data", "secret:/secret"]

volumes:
  eu1:
  eu2:
  eu3:
  us1:
  us2:
  us3:
  secret:
