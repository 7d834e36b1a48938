# Scrapes three coordinators of a secured cluster. Prometheus needs a token
# (`tenon tokens create prometheus --role metrics`), and the CA certificate of the cluster, which is
# tls/ca.crt in the data directory of each coordinator.
global:
  scrape_interval: 10s
  evaluation_interval: 10s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: tenon
    scheme: https
    authorization:
      credentials_file: /etc/prometheus/tenon.token
    tls_config:
      ca_file: /etc/prometheus/tenon-ca.crt
    static_configs:
      - targets: [c1:7070, c2:7070, c3:7070]
