# Rules and dashboard expect the job `quorate` and the label `cluster`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [quorate.rules.yml]
scrape_configs:
  - job_name: quorate
    # With admin_token_file, which Prometheus needs unless tigerbeetle_users lists its user:
    # authorization: { credentials_file: /etc/prometheus/quorate.token }
    # Beyond the loopback, with a copy of a node's nodes.pem:
    # scheme: https
    # tls_config: { ca_file: /etc/prometheus/nodes.pem, server_name: localhost }
    static_configs:
      - targets: ["127.0.0.1:9641", "127.0.0.1:9642", "127.0.0.1:9643"]
        labels: { cluster: "7" }
