# Prometheus and Grafana for a cluster with one node per host. They are a project of their own, so
# starting them restarts no node. docs/operations/runbook.md creates their files in .secrets.
name: rondo-monitoring

services:
  prometheus:
    extends: {file: ../compose.yaml, service: prometheus}
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro,z
      - ./.secrets/targets.json:/etc/prometheus/targets.json:ro,z
      - ./.secrets/prometheus-password:/run/secrets/prometheus-password:ro,z
      - ./.secrets/ca.pem:/run/secrets/ca.pem:ro,z

  grafana:
    extends: {file: ../compose.yaml, service: grafana}

volumes:
  prometheus:
