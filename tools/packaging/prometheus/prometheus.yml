# Rules and dashboard expect the job `quorate` and the label `cluster`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [quorate.rules.yml]
scrape_configs:
  - job_name: quorate
    # Beyond the loopback:
    # authorization: { credentials_file: /etc/prometheus/quorate.token }
    static_configs:
      - targets: ["127.0.0.1:9641", "127.0.0.1:9642", "127.0.0.1:9643"]
        labels: { cluster: "7" }
