# The Prometheus of compose.yaml.
global:
  scrape_interval: 15s

rule_files: [rules.yaml]

scrape_configs:
  - job_name: rondo
    scheme: https
    basic_auth: {username: prometheus, password_file: /run/secrets/prometheus-password}
    tls_config: {ca_file: /run/secrets/ca.pem}
    static_configs:
      - targets: ["n1:7070", "n2:7070", "n3:7070"]
    # The optional nodes are targets only while they run. If one dies, the other members report it.
    dns_sd_configs:
      - {names: [n4, n5], type: A, port: 7070}
    relabel_configs:
      - {source_labels: [__meta_dns_name], regex: (.+), target_label: __address__, replacement: "$1:7070"}
