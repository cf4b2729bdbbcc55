# Prometheus for the three nodes of compose.yaml. Run it in the same network, or put your nodes'
# addresses in.
global:
  scrape_interval: 15s

rule_files: [rules.yaml]

scrape_configs:
  - job_name: rondo
    metrics_path: /metrics
    static_configs:
      - targets: ["n1:7070", "n2:7070", "n3:7070"]
    # In a closed cluster, Prometheus needs a user and the authority of the nodes:
    #   rondo user add prometheus --observe --save prometheus.password
    #   rondo ca > ca.pem
    # scheme: https
    # basic_auth: {username: prometheus, password_file: prometheus.password}
    # tls_config: {ca_file: ca.pem, server_name: rondo}

  # One DNS name for all nodes, as in compose.scale.yaml or a headless Kubernetes service:
  # - job_name: rondo
  #   dns_sd_configs:
  #     - names: [rondo]
  #       type: A
  #       port: 7070
