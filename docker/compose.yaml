# An application, metlog, Graphite and a bucket on one machine. Passwords are public, and ports are on loopback only.
#
#     docker compose -f docker/compose.yaml up --build
#
# That compiles metlog, which takes long. docs/reference/deploying.md says how to use a binary instead, and lists
# the profiles. The web UI is at http://127.0.0.1:5580, and Graphite at http://127.0.0.1:8080.
name: metlog

x-metlog: &metlog
  build:
    context: ..
    dockerfile: docker/${METLOG_DOCKERFILE:-Dockerfile}
    target: server
    args: {BASE: "${METLOG_BASE:-docker.io/library/debian:bookworm-slim}"}
  read_only: true
  cap_drop: [ALL]
  restart: unless-stopped

x-prober: &prober
  <<: *metlog
  profiles: [mesh]
  command: [mesh, --config, /etc/metlog/metlog.toml]
  volumes: [./demo/prober.toml:/etc/metlog/metlog.toml:ro]
  # The image's check is for a listener.
  healthcheck: {disable: true}
  depends_on:
    listener: {condition: service_healthy}
    zookeeper: {condition: service_started}

x-demo: &demo
  init: true
  user: "65534:65534"
  restart: unless-stopped
  depends_on:
    listener: {condition: service_healthy}

x-client: &client
  METLOG_HOST: listener

x-store: &store
  AWS_ACCESS_KEY_ID: metlog
  AWS_SECRET_ACCESS_KEY: metlog-demo

x-host: &host
  <<: *metlog
  profiles: [hosts]
  command: [listen, --config, /etc/metlog/metlog.toml]
  environment: *store
  depends_on:
    store: {condition: service_started}
    graphite: {condition: service_started}
  stop_grace_period: 60s

x-login: &login
  <<: *demo
  image: docker.io/library/python:3.15-slim
  command: [python3, /app/login.py]
  volumes: [./demo/login.py:/app/login.py:ro, ../clients/python/src/metlog:/app/metlog:ro]

services:
  listener:
    <<: *metlog
    environment: *store
    volumes:
      - ./demo/${METLOG_LISTENER_FILE:-listener.toml}:/etc/metlog/metlog.toml:ro
      - journal:/var/lib/metlog
    ports:
      - 127.0.0.1:5580:5580
      - 127.0.0.1:5565:5565/udp
      - 127.0.0.1:8125:8125/udp
      - 127.0.0.1:4317:4317
      - 127.0.0.1:4318:4318
    # The listener can start without these services. Depending on them makes it stop first.
    depends_on:
      store: {condition: service_started}
      graphite: {condition: service_started}
      kafka: {condition: service_started, required: false}
    stop_grace_period: 60s

  store:
    image: docker.io/chrislusf/seaweedfs:4.18
    restart: unless-stopped
    command: [mini, -dir=/data]
    environment: *store
    volumes: [warehouse:/data]
    ports: [127.0.0.1:8333:8333]

  # carbon and graphite-web. The image's own statsd is not used.
  graphite:
    image: docker.io/graphiteapp/graphite-statsd:1.1.10-5
    restart: unless-stopped
    # The image's carbon creates 50 files a minute, and discards the points of further new paths. A timer has 14 paths.
    entrypoint:
      - sh
      - -c
      - sed -i 's/^MAX_CREATES_PER_MINUTE.*/MAX_CREATES_PER_MINUTE = inf/' /opt/graphite/conf/carbon.conf && exec /entrypoint
    volumes:
      - graphite:/opt/graphite/storage
      - ./carbon/storage-schemas.conf:/opt/graphite/conf/storage-schemas.conf:ro
      - ./carbon/storage-aggregation.conf:/opt/graphite/conf/storage-aggregation.conf:ro
    ports: [127.0.0.1:2003:2003, 127.0.0.1:8080:80]

  login:
    <<: *login
    environment: {<<: *client, METLOG_LOGGER: login, METLOG_STATSD_PREFIX: login}

  # Two more hosts, each with a listener and an application. demo/host.toml shows how Graphite sums them.
  web-1:
    <<: *host
    hostname: web-1
    volumes: [./demo/host.toml:/etc/metlog/metlog.toml:ro, web-1:/var/lib/metlog]
  web-2:
    <<: *host
    hostname: web-2
    volumes: [./demo/host.toml:/etc/metlog/metlog.toml:ro, web-2:/var/lib/metlog]
  login-1:
    <<: *login
    profiles: [hosts]
    environment: {METLOG_HOST: web-1, METLOG_LOGGER: login, METLOG_STATSD_PREFIX: login}
    depends_on:
      web-1: {condition: service_healthy}
  login-2:
    <<: *login
    profiles: [hosts]
    environment: {METLOG_HOST: web-2, METLOG_LOGGER: login, METLOG_STATSD_PREFIX: login}
    depends_on:
      web-2: {condition: service_healthy}

  # The profile `grafana` also starts the services that the dashboard shows.
  grafana:
    profiles: [grafana]
    image: docker.io/grafana/grafana:12.2.0
    restart: unless-stopped
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Editor
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/provisioning/dashboards/demo.json
    volumes:
      - ./grafana/datasources:/etc/grafana/provisioning/datasources:ro
      - ./grafana/dashboards:/etc/grafana/provisioning/dashboards:ro
    ports: [127.0.0.1:3000:3000]

  node-exporter:
    profiles: [prometheus, grafana]
    image: docker.io/prom/node-exporter:v1.9.1
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]

  prometheus:
    profiles: [prometheus, grafana]
    image: docker.io/prom/prometheus:v3.5.0
    restart: unless-stopped
    command: [--agent, --config.file=/etc/prometheus/prometheus.yml, --storage.agent.path=/prometheus]
    volumes: [./demo/prometheus.yml:/etc/prometheus/prometheus.yml:ro]
    depends_on:
      listener: {condition: service_healthy}

  # One trace passes through three languages: shop (Python) calls cart (Node.js), which calls users (Rust).
  shop:
    <<: *demo
    profiles: [traces, grafana]
    image: docker.io/library/python:3.15-slim
    command: [python3, /app/shop.py]
    environment: {<<: *client, METLOG_LOGGER: shop, METLOG_STATSD_PREFIX: shop, CART_URL: "http://cart:8080"}
    volumes: [./demo/shop.py:/app/shop.py:ro, ../clients/python/src/metlog:/app/metlog:ro]

  cart:
    <<: *demo
    profiles: [traces, grafana]
    image: docker.io/library/node:26-slim
    command: [node, /app/cart.mjs]
    environment: {<<: *client, METLOG_LOGGER: cart, METLOG_STATSD_PREFIX: cart, USERS_URL: "http://users:8080"}
    volumes: [./demo/cart.mjs:/app/cart.mjs:ro, ../clients/js:/app/node_modules/metlog:ro]

  users:
    <<: *demo
    profiles: [traces, grafana]
    build: {context: .., dockerfile: docker/demo/Dockerfile}
    command: [/app/users, "0.0.0.0:8080"]
    environment: {<<: *client, METLOG_LOGGER: users, METLOG_STATSD_PREFIX: users}

  node-1: {<<: *prober, hostname: node-1, environment: {ZONE: a, RACK: a1}}
  node-2: {<<: *prober, hostname: node-2, environment: {ZONE: a, RACK: a2}}
  node-3: {<<: *prober, hostname: node-3, environment: {ZONE: b, RACK: b1}}

  # The probers use ZooKeeper to find each other.
  zookeeper:
    profiles: [mesh]
    image: docker.io/library/zookeeper:3.8
    restart: unless-stopped

  # The listener writes to Kafka with METLOG_LISTENER_FILE=listener-kafka.toml.
  kafka:
    profiles: [kafka]
    image: docker.io/apache/kafka:4.4.0
    restart: unless-stopped
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
      KAFKA_LOG_DIRS: /var/lib/kafka/data
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
      # The defaults of these settings are for three brokers or more.
      KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS: 1
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_NUM_PARTITIONS: 1
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
    volumes: [kafka:/var/lib/kafka/data]

volumes:
  journal:
  web-1:
  web-2:
  warehouse:
  graphite:
  kafka:
