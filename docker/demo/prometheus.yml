# The Prometheus agent of docker/compose.yaml: it scrapes, and metlog stores.
global:
  scrape_interval: 15s
scrape_configs:
  - job_name: node
    static_configs:
      - targets: ["node-exporter:9100"]
remote_write:
  - url: http://listener:5582/api/v1/write
