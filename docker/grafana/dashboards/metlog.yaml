# Loads the dashboards in this directory.
apiVersion: 1
providers:
  - name: metlog
    type: file
    options: {path: /etc/grafana/provisioning/dashboards}
