# Agents and servers that follow a cluster's own rules, behind a load balancer for one network.
commonLabels: {team: platform}
image: {digest: "sha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"}
listener:
  kind: DaemonSet
  containerLogs: true
  config:
    sink: {parquet: {url: "file:///shared"}}
  env: [{name: TZ, value: Europe/Berlin}]
  podLabels: {azure.workload.identity/use: "true"}
  serviceAccount: {name: logs}
  podSecurityContext: {runAsUser: 1000650000, fsGroup: null, supplementalGroups: [4]}
  securityContext: {capabilities: {add: [NET_BIND_SERVICE]}}
  updateStrategy: {rollingUpdate: {maxUnavailable: 10%}}
  minReadySeconds: 5
  dnsConfig: {options: [{name: ndots, value: "2"}]}
  service: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24], externalTrafficPolicy: Local}
  ports:
    otlp_grpc: {nodePort: 30017, appProtocol: grpc}
server:
  config:
    access: {insecure: true}
  service: {sessionAffinity: ClientIP}
  updateStrategy: {rollingUpdate: {maxUnavailable: 0}}
prober:
  updateStrategy: {rollingUpdate: {maxUnavailable: 25%}}
