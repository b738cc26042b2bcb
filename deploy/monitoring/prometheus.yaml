# Scrapes the nodes of deploy/docker-compose/raft-cluster. Prometheus must run in the same Docker network.
global:
  scrape_interval: 5s
rule_files: [/etc/prometheus/alerts.yaml]
scrape_configs:
  - job_name: codeq
    # The public token of that file. In production, use credentials_file with metrics.token of `codeq credentials create`.
    authorization: {credentials: dev-token}
    static_configs:
      - targets: ["node-a:8080", "node-b:8080", "node-c:8080"]
