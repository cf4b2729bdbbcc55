# A three-node cluster without passwords, for trying Rondo. It bootstraps automatically.
#   docker compose -f deploy/demo/compose.yaml up -d --build --wait
#   curl -X PUT localhost:7070/v1/kv/carts/alice -d '{"items":["tea"]}'
#   curl localhost:7090/v1/kv/carts/alice
# "down" keeps the data, "down -v" deletes everything. For data that matters, use ../compose.yaml.

name: rondo-demo

x-node: &node
  extends: {file: ../compose/node.yaml, service: node}
  env_file: [demo.env, {path: .env, required: false}]
  environment:
    # The nodes can start in any order. The ring is created once, when all founders are up.
    RONDO_JOIN: ${RONDO_JOIN:-n1:7072,n2:7072,n3:7072}
    RONDO_FOUNDERS: ${RONDO_FOUNDERS:-n1,n2,n3}
    # Hides this file's variables from the nodes, as in ../compose/node.yaml.
    RONDO_PORT_1: ""
    RONDO_PORT_2: ""
    RONDO_PORT_3: ""

services:
  n1:
    <<: *node
    build: # the nodes share this image
      context: ../..
      dockerfile: deploy/Dockerfile
    hostname: n1
    ports: ["127.0.0.1:${RONDO_PORT_1-7070}:7070"]
    volumes: ["demo-n1:/data", "demo-secret:/secret", "demo-backups:/backups"]
  n2:
    <<: *node
    hostname: n2
    ports: ["127.0.0.1:${RONDO_PORT_2-7080}:7070"]
    volumes: ["demo-n2:/data", "demo-secret:/secret", "demo-backups:/backups"]
  n3:
    <<: *node
    hostname: n3
    ports: ["127.0.0.1:${RONDO_PORT_3-7090}:7070"]
    volumes: ["demo-n3:/data", "demo-secret:/secret", "demo-backups:/backups"]

# With these names, a demo cannot open a secured cluster's volumes, even under its project name.
volumes:
  demo-n1:
  demo-n2:
  demo-n3:
  demo-secret:
  demo-backups:
