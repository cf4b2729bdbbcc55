# Adds Rondo's dashboard to the Grafana of compose.yaml.
apiVersion: 1
providers:
  - {name: Rondo, type: file, options: {path: /etc/grafana/dashboards}}
