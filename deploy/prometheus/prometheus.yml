# Finds all agents of a fleet and scrapes them over TLS. Paths are relative to this file.
# Create the certificate with `lvsctl operator create prometheus --role viewer --for 366d --pem lvsmesh`.
# For VictoriaMetrics, delete `global` and `rule_files`.
global:
  evaluation_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: lvsmesh
    scrape_interval: 15s
    scheme: https
    tls_config: &fleet
      ca_file: lvsmesh/ca.pem
      cert_file: lvsmesh/cert.pem
      key_file: lvsmesh/key.pem
      server_name: lvsmesh
    http_sd_configs:                                    # every agent lists all targets; use two for redundancy
      - { url: "https://192.168.3.101:7400/targets", tls_config: *fleet }
      - { url: "https://192.168.3.102:7400/targets", tls_config: *fleet }
