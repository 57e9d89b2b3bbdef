# Probers that report to a listener elsewhere, without rights in the cluster.
listener: {enabled: false}
prober:
  zoneLabel: ""
  existingSecret: own
  extraVolumes: [{name: certificates, secret: {secretName: certificates}}]
  extraVolumeMounts: [{name: certificates, mountPath: /certificates}]
  config:
    mesh: {to: "metlog.example.org:5565"}
