{{- /* `metlog serve`, which queries and merges what listeners without SQL have stored. */ -}}
{{- if include "metlog.hasServer" . }}
{{- $shared := pick .Values.listener "secrets" "existingSecret" "podAnnotations" "extraVolumes" "extraVolumeMounts" }}
{{- $values := merge $shared .Values.server }}
{{- $component := dict "root" $ "name" "server" "values" $values "owner" (dict "root" $ "name" "listener") }}
{{- $replicas := $values.replicas | default 1 | int }}
{{ include "metlog.configMap" $component }}
---
apiVersion: apps/v1
kind: Deployment
{{ include "metlog.metadata" $component }}
spec:
  replicas: {{ $replicas }}
  selector:
    matchLabels: {{- include "metlog.selector" $component | nindent 6 }}
  template:
    {{- include "metlog.pod" $component | nindent 4 }}
        - {name: data, emptyDir: {}}
      # The account's role is for the listeners.
      automountServiceAccountToken: false
      tolerations: {{ toJson $values.tolerations }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "metlog.selector" $component | nindent 14 }}
      containers:
        {{- include "metlog.container" $component | nindent 8 }}
            - {name: data, mountPath: /var/lib/metlog}
          args: [serve, --config, /etc/metlog/metlog.toml]
          {{- include "metlog.probes" (dict "root" $ "name" "server" "program" "metlog" "hasReplicas" (gt $replicas 1)) | nindent 10 }}
{{- if gt $replicas 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "metlog.metadata" $component }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "metlog.selector" $component | nindent 6 }}
{{- end }}
{{- $ports := include "metlog.queryPorts" (include "metlog.server.config" . | fromJson) | fromJsonArray }}
{{- if $ports }}
---
apiVersion: v1
kind: Service
{{ include "metlog.metadata" $component }}
spec:
  selector: {{- include "metlog.selector" $component | nindent 4 }}
  ports:
    {{- range $ports }}
    - {name: {{ .name }}, port: {{ int .port }}, protocol: TCP}
    {{- end }}
{{- end }}
{{- else if (.Values.server | default dict).distributed }}
{{- fail "server.distributed needs the chart's servers: listener.kind=DaemonSet, listener.program=metlog-agent and no gateways" }}
{{- end }}
