# An agent on every node, and three servers that share their queries.
listener:
  kind: DaemonSet
  secrets: {FLEET_TOKEN: replace-with-a-long-random-secret}
  config:
    sink: {parquet: {url: "s3://logs/metlog"}}
    fleet: {listen: "0.0.0.0:5581", token: "${env:FLEET_TOKEN}", networks: ["10.244.0.0/16"]}
server: {replicas: 3, distributed: true}
