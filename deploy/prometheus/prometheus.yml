# Prometheus configuration for three nodes. Replace the targets with your own nodes.
global:
  scrape_interval: 15s

rule_files: [rules.yaml]

scrape_configs:
  - job_name: rondo
    metrics_path: /metrics
    static_configs:
      - targets: ["n1:7070", "n2:7070", "n3:7070"]
    # On a secured cluster, Prometheus needs a user and the CA certificate:
    #   rondo user add prometheus --observe --save prometheus.password
    #   rondo ca > ca.pem
    # scheme: https
    # basic_auth: {username: prometheus, password_file: prometheus.password}
    # tls_config: {ca_file: ca.pem, server_name: rondo}

  # DNS service discovery, for a headless Kubernetes Service:
  # - job_name: rondo
  #   dns_sd_configs:
  #     - names: [rondo]
  #       type: A
  #       port: 7070
