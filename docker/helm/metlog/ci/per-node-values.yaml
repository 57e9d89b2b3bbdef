# A listener on every node, with S3, Graphite, Kafka, ZooKeeper, a token, signed datagrams and container logs.
listener:
  kind: DaemonSet
  containerLogs: true
  secrets: {AWS_ACCESS_KEY_ID: id, AWS_SECRET_ACCESS_KEY: secret, KAFKA_PASSWORD: 'a "quoted" \ one', SIGNING_KEY: key}
  ports:
    zipkin: null
    http: {port: 5566, protocol: TCP}
  config:
    listener:
      workers: 2
      keys: {cluster: "${env:SIGNING_KEY}"}
    query: {rows_max: 2000000}
    statsd: {percentiles: [90, 99.9]}
    sink:
      parquet: {url: "s3://logs/metlog", options: {region: eu-central-1}}
      graphite: {address: "carbon.monitoring:2003", prefix: "hosts.{hostname}"}
      kafka:
        transactions: false
        properties: {security.protocol: sasl_plaintext, sasl.mechanism: PLAIN, sasl.username: metlog, sasl.password: "${env:KAFKA_PASSWORD}"}
    access:
      tokens: [{name: grafana, sha256: ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad}]
prober:
  hostNetwork: true
  secrets: {SIGNING_KEY: key}
  config:
    listener:
      keys: {cluster: "${env:SIGNING_KEY}"}
kafka: {brokers: ["kafka-1:9092", "kafka-2:9092"]}
zookeeper: {servers: ["zookeeper-1:2181", "zookeeper-2:2181"]}
