# One node of a secured cluster. Every host runs this file. Do not edit it: your settings are in .env
# and your secrets in .secrets, which docs/operations/one-node-per-host.md creates.
name: rondo

services:
  node:
    extends: {file: ../compose/node.yaml, service: node}
    # There are no ports to publish, and the host's firewall applies, which published ports bypass.
    network_mode: host
    env_file: [defaults.env, .env]
    environment:
      RONDO_NAME: ${RONDO_NAME:?set it in .env to the name of this node, such as n1}
      RONDO_ADVERTISE: ${RONDO_ADVERTISE:?set it in .env to the IP address of this host}
      RONDO_JOIN: ${RONDO_JOIN:?set it in .env to ADDRESS:7072 of each host, separated by commas}
      # The node listens where it advertises, so it does not start with another host's address.
      # IPv6 needs the brackets, and IPv4 allows them.
      RONDO_PEER: ${RONDO_PEER:-[${RONDO_ADVERTISE}]:7071}
      RONDO_GOSSIP: ${RONDO_GOSSIP:-[${RONDO_ADVERTISE}]:7072}
    volumes: ["node:/data", "./.secrets/nodes:/run/secrets:ro,z"]

volumes:
  node:
