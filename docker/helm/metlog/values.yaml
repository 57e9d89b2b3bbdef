# See docs/reference/deploying.md. The `config` maps take any key of docker/metlog.toml and override what the chart generates.

# Labels for every object and pod.
commonLabels: {}

image:
  # Required: the registry path to which you pushed the image of docker/Dockerfile.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  # Such as "sha256:4f2a…". It decides which image runs, whatever the tag.
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

listener:
  enabled: true
  # Deployment: one listener with a persistent volume.
  # DaemonSet: one per node, with its journal on the node. Needs a shared store in config.sink.parquet.url, or gateways.
  # With config.sink.forward.gateways, listeners of either kind only listen, and there is no server.
  kind: Deployment
  # For a DaemonSet: what the nodes run.
  #   metlog-agent: only a listener. The `server` below has the web UI, SQL and alerts, and merges.
  #   metlog: all of that on every node, with SQL in the listeners' Service. Kafka needs this.
  # Default: metlog-agent, unless the values have Kafka, config.access that exposes SQL, config.fleet.enabled=false, or
  # config.warehouse.compactor=listener.
  program: ""
  # For a DaemonSet: collect the logs of the node's containers, with namespace, pod and container as fields.
  containerLogs: false
  # With containerLogs: add each pod's labels, node and owner, and follow its annotations. The listeners get a ClusterRole that
  # may `list` and `watch` pods.
  podMetadata: true
  # The web UI and SQL are reachable only through `kubectl port-forward` until config.access has users, tokens, groups or insecure.
  # Until then, access.tls is left out too.
  # In Graphite, each node of a DaemonSet needs its own paths, since carbon keeps only the last point of a path:
  #   config: {sink: {graphite: {address: "carbon.monitoring:2003", prefix: "hosts.{hostname}"}}}
  # {hostname} is the node's name. Graphite adds the nodes up: sumSeries(hosts.*.stats.counters.logins.count)
  config: {}
  # Environment variables, kept in a Secret. Refer to them in `config` as "${env:NAME}".
  secrets: {}
  # The name of a Secret of your own with more variables.
  existingSecret: ""
  # More variables, as in a container: [{name: HTTPS_PROXY, value: "http://proxy:3128"}] and [{configMapRef: {name: site}}].
  env: []
  envFrom: []
  # Intake ports, by their key in [listener]. Set one to null to remove it from the Service.
  # Each also takes the name, nodePort and appProtocol of a Service's port. With a targetPort, the pod listens there instead.
  # Two more keys are for queries, and in a Service once config.access allows that:
  #   flight: {port: 5583, protocol: TCP}          Flight SQL, for Grafana's logs
  #   jaeger_query: {port: 16686, protocol: TCP}   the web UI's port again, where Jaeger has it
  ports:
    metlog: {port: 5565, protocol: UDP}
    statsd: {port: 8125, protocol: UDP}
    otlp_grpc: {port: 4317, protocol: TCP}
    otlp_http: {port: 4318, protocol: TCP}
    jaeger_compact: {port: 6831, protocol: UDP}
    jaeger_binary: {port: 6832, protocol: UDP}
    jaeger_grpc: {port: 14250, protocol: TCP}
    jaeger_http: {port: 14268, protocol: TCP}
    zipkin: {port: 9411, protocol: TCP}
    sampling: {port: 5778, protocol: TCP}
  # Also takes the keys of a Service's spec, apart from its selector and ports. The intake ports authenticate nobody by default, so
  # give a LoadBalancer its loadBalancerSourceRanges.
  service:
    type: ClusterIP
    annotations: {}
    labels: {}
  persistence:
    # false: an emptyDir, which is lost with the pod.
    enabled: true
    # For a Deployment. The warehouse is here too unless it has a URL. The journal gets 40 %, or 70 % without the warehouse, and at
    # most 8 GiB, unless config.journal.budget is set. With an existingClaim, give that claim's size.
    size: 20Gi
    storageClass: ""
    existingClaim: ""
    # For a DaemonSet: <hostPath>/<namespace>/<release> on each node, and the image that gives it to metlog's user.
    hostPath: /var/lib/metlog-kubernetes
    chownImage: docker.io/library/busybox:1.37
  # For a Deployment. With 0, draining the listener's node waits until you delete the pod yourself.
  # Also takes minAvailable instead, and unhealthyPodEvictionPolicy.
  podDisruptionBudget:
    enabled: true
    maxUnavailable: 1
  # metlog takes three quarters of this limit as its budget, which leaves 512 MiB for the compactor and 256 MiB for code and buffers.
  # See docs/reference/sizing.md. When one process exceeds the limit, Kubernetes may kill the whole container.
  resources:
    # auto: 50m and 128Mi for metlog-agent, or 250m and 1Gi for metlog, but no more than the limit.
    requests: {cpu: auto, memory: auto}
    limits: {memory: 3Gi}
  # For a DaemonSet, such as {rollingUpdate: {maxUnavailable: 10%}}. A Deployment's pod is always recreated.
  updateStrategy: {}
  minReadySeconds: 0
  serviceAccount:
    # false: use the existing account of this name. The chart still gives it the ClusterRole.
    create: true
    # Default: the workload's name.
    name: ""
    # For example, for a cloud provider's workload identity.
    annotations: {}
  # The same as serviceAccount.annotations.
  serviceAccountAnnotations: {}
  podAnnotations: {}
  podLabels: {}
  # For the pod and the container. Both are merged into the chart's own, which have the user 65532, no capabilities and a
  # read-only root. A null removes a key: {runAsUser: null, runAsGroup: null, fsGroup: null} lets the cluster choose.
  podSecurityContext: {}
  securityContext: {}
  dnsConfig: {}
  hostAliases: []
  # The chart adds to these that the node runs Linux, and for a DaemonSet that it is not Fargate's.
  nodeSelector: {}
  affinity: {}
  # A DaemonSet also has prober.tolerations, which by default admit every node.
  tolerations: []
  priorityClassName: ""
  # For certificates and reports.
  extraVolumes: []
  extraVolumeMounts: []

# `metlog serve`, if the listeners run metlog-agent. It has their service account and secrets.
server:
  # false if you run one elsewhere.
  enabled: true
  # With more than one, they prefer different nodes, and one that cannot read the warehouse leaves the Service.
  replicas: 2
  # true: the replicas share each large query, and call each other on TCP port 5581, unless fleet.listen has another.
  # Needs listener.config.fleet with `token`, and the pods' network in `networks`. See docs/guides/distributed-queries.md.
  # The chart generates query.token in a Secret that only the servers get, unless the `config` below has that key; "" for none.
  distributed: false
  # Added to the listeners' configuration.
  config: {}
  resources:
    requests: {cpu: 250m, memory: 1Gi}
    limits: {memory: 3Gi}
  # As listener.service. There is a Service once config.access allows that.
  service: {}
  # A Deployment's strategy.
  updateStrategy: {}
  minReadySeconds: 0
  # Replaces the preference for different nodes.
  topologySpreadConstraints: []
  nodeSelector: {}
  affinity: {}
  tolerations: []
  priorityClassName: ""
  # The servers have the listeners' values of these keys, and these in addition.
  env: []
  envFrom: []
  podAnnotations: {}
  podLabels: {}
  podSecurityContext: {}
  securityContext: {}
  dnsConfig: {}
  hostAliases: []
  extraVolumes: []
  extraVolumeMounts: []

# One prober of the mesh on every node. The keys that it shares with `listener` mean the same. Values under `agent`, its former
# name, override these. Its Kubernetes objects are named <release>-agent, since renaming them would replace them.
prober:
  enabled: true
  config: {}
  secrets: {}
  existingSecret: ""
  env: []
  envFrom: []
  # Node labels with the zone and the rack. If either is set, probers get a ClusterRole that may `get` nodes.
  zoneLabel: topology.kubernetes.io/zone
  rackLabel: ""
  # false: measure the pod network. true: measure the nodes' own network.
  hostNetwork: false
  # No CPU limit: throttling would delay probes.
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 128Mi}
  updateStrategy: {}
  minReadySeconds: 0
  serviceAccount: {create: true, name: "", annotations: {}}
  serviceAccountAnnotations: {}
  podAnnotations: {}
  podLabels: {}
  podSecurityContext: {}
  securityContext: {}
  dnsConfig: {}
  hostAliases: []
  nodeSelector: {}
  affinity: {}
  tolerations: [{operator: Exists}]
  priorityClassName: ""
  extraVolumes: []
  extraVolumeMounts: []

# An existing Kafka cluster, to which the listener copies tables. See docs/reference/kafka.md.
kafka:
  brokers: []
  topics: [{table: pings, format: trace_report}]

# An existing ZooKeeper ensemble. If set, probers register there instead of gossiping.
zookeeper:
  servers: []
