# metlog-agent on every node, in a fleet with a server that has a token for Grafana.
listener:
  kind: DaemonSet
  program: metlog-agent
  containerLogs: true
  secrets: {AWS_ACCESS_KEY_ID: id, AWS_SECRET_ACCESS_KEY: secret, FLEET_TOKEN: 0123456789abcdef}
  config:
    sink:
      parquet: {url: "s3://logs/metlog", options: {region: eu-central-1}}
    warehouse:
      retention: {messages: 30d}
    fleet: {listen: "0.0.0.0:5581", token: "${env:FLEET_TOKEN}", networks: [10.0.0.0/8]}
    access:
      tokens: [{name: grafana, sha256: ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad}]
server:
  config:
    query: {memory: 512MiB}
