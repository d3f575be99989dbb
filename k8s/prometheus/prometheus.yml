rule_files: [balsa.rules.yml]

scrape_configs:
  # One job for each cluster, named `balsa` or `balsa-NAME`.
  - job_name: balsa
    scrape_interval: 15s
    static_configs:
      # The http_addr of each node.
      - targets: ["10.0.0.1:6080", "10.0.0.2:6080", "10.0.0.3:6080"]
