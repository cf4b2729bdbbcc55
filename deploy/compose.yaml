# A three-node cluster that bootstraps automatically, with no init step.
#   docker compose -f deploy/compose.yaml up -d --build --wait
#   curl -X PUT localhost:7070/v1/kv/carts/alice -d '{"items":["tea"]}'
#   curl localhost:7090/v1/kv/carts/alice
# "down" keeps the data, "down -v" deletes it. With docker-compose 1.29, omit --wait.

x-node: &node
  image: ${RONDO_IMAGE:-rondo}
  environment:
    # The nodes can start in any order. The ring is created once, when all three are up.
    RONDO_JOIN: n1:7072,n2:7072,n3:7072
    RONDO_FOUNDERS: n1,n2,n3 # do not change this when you add nodes
    # The cluster secret authenticates and encrypts peer traffic. The first node generates it.
    RONDO_SECRET_FILE: /secret/cluster
    # Disable TLS and authentication for clients. This is safe only because the ports are published
    # on loopback. Remove both lines before you publish them on another interface.
    RONDO_PLAIN_HTTP: "true"
    RONDO_ANONYMOUS: admin
  healthcheck:
    test: ["CMD", "/rondo", "health", "--ready"]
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
  n1:
    <<: *node
    build: # all three nodes share this image
      context: ..
      dockerfile: deploy/Dockerfile
    hostname: n1
    ports: ["127.0.0.1:${RONDO_PORT_1-7070}:7070"]
    volumes: ["n1:/data", "secret:/secret"]
  n2:
    <<: *node
    hostname: n2
    ports: ["127.0.0.1:${RONDO_PORT_2-7080}:7070"]
    volumes: ["n2:/data", "secret:/secret"]
  n3:
    <<: *node
    hostname: n3
    ports: ["127.0.0.1:${RONDO_PORT_3-7090}:7070"]
    volumes: ["n3:/data", "secret:/secret"]

volumes:
  n1:
  n2:
  n3:
  secret:
