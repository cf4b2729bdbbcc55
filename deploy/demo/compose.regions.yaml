# One cluster with two primary regions, eu and us, of three nodes each. It bootstraps automatically.
#   docker compose -f deploy/demo/compose.regions.yaml up -d --build --wait
#   curl -X PUT 'localhost:7070/v1/kv/carts/alice?consistency=local' -d '{"items":["tea"]}'    # in eu
#   curl 'localhost:7100/v1/kv/carts/alice?consistency=local'                                  # in us
#   docker compose -f deploy/demo/compose.regions.yaml stop eu1 eu2 eu3    # us still serves consistency=local
# There is no added latency between the regions. To simulate it, use "rondo dev --regions eu,us".
# "down" keeps the data, "down -v" deletes it.

name: rondo-regions

x-node: &node
  extends: {file: ../compose/node.yaml, service: node}
  env_file: [demo.env, {path: .env, required: false}]
  environment: &environment
    # The nodes can start in any order. The ring is created once, when all founders are up.
    RONDO_JOIN: ${RONDO_JOIN:-eu1:7072,eu2:7072,eu3:7072,us1:7072,us2:7072,us3:7072}
    RONDO_FOUNDERS: ${RONDO_FOUNDERS:-eu1,eu2,eu3,us1,us2,us3}
    # Hides this file's variables from the nodes, as in ../compose/node.yaml.
    RONDO_PORT_1: ""
    RONDO_PORT_2: ""
    RONDO_PORT_3: ""
    RONDO_PORT_4: ""
    RONDO_PORT_5: ""
    RONDO_PORT_6: ""

services:
  eu1:
    <<: *node
    build: # the nodes share this image
      context: ../..
      dockerfile: deploy/Dockerfile
    hostname: eu1
    environment: {<<: *environment, RONDO_REGION: eu}
    ports: ["127.0.0.1:${RONDO_PORT_1-7070}:7070"]
    volumes: ["demo-eu1:/data", "demo-secret:/secret", "demo-backups:/backups"]
  eu2:
    <<: *node
    hostname: eu2
    environment: {<<: *environment, RONDO_REGION: eu}
    ports: ["127.0.0.1:${RONDO_PORT_2-7080}:7070"]
    volumes: ["demo-eu2:/data", "demo-secret:/secret", "demo-backups:/backups"]
  eu3:
    <<: *node
    hostname: eu3
    environment: {<<: *environment, RONDO_REGION: eu}
    ports: ["127.0.0.1:${RONDO_PORT_3-7090}:7070"]
    volumes: ["demo-eu3:/data", "demo-secret:/secret", "demo-backups:/backups"]
  us1:
    <<: *node
    hostname: us1
    environment: {<<: *environment, RONDO_REGION: us}
    ports: ["127.0.0.1:${RONDO_PORT_4-7100}:7070"]
    volumes: ["demo-us1:/data", "demo-secret:/secret", "demo-backups:/backups"]
  us2:
    <<: *node
    hostname: us2
    environment: {<<: *environment, RONDO_REGION: us}
    ports: ["127.0.0.1:${RONDO_PORT_5-7110}:7070"]
    volumes: ["demo-us2:/data", "demo-secret:/secret", "demo-backups:/backups"]
  us3:
    <<: *node
    hostname: us3
    environment: {<<: *environment, RONDO_REGION: us}
    ports: ["127.0.0.1:${RONDO_PORT_6-7120}:7070"]
    volumes: ["demo-us3:/data", "demo-secret:/secret", "demo-backups:/backups"]

# With these names, a demo cannot open a secured cluster's volumes, even under its project name.
volumes:
  demo-eu1:
  demo-eu2:
  demo-eu3:
  demo-us1:
  demo-us2:
  demo-us3:
  demo-secret:
  demo-backups:
