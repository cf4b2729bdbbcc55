# The Prometheus of monitoring.yaml.
global:
  scrape_interval: 15s

rule_files: [rules.yaml]

scrape_configs:
  - job_name: rondo
    scheme: https
    basic_auth: {username: prometheus, password_file: /run/secrets/prometheus-password}
    tls_config: {ca_file: /run/secrets/ca.pem}
    file_sd_configs:
      - files: [targets.json]
