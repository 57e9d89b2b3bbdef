{{- /* `metlog serve`, which queries and merges what listeners without SQL have stored. */ -}}
{{- if include "metlog.hasServer" . }}
{{- $listener := .Values.listener }}
{{- $shared := pick $listener "secrets" "existingSecret" "podAnnotations" "podLabels" "podSecurityContext" "securityContext" "dnsConfig" }}
{{- $values := mergeOverwrite (deepCopy $shared) (deepCopy .Values.server) }}
{{- range list "env" "envFrom" "hostAliases" "extraVolumes" "extraVolumeMounts" }}
{{- $_ := set $values . (concat (get $listener . | default list) (get $values . | default list)) }}
{{- end }}
{{- $component := dict "root" $ "name" "server" "values" $values "owner" (dict "root" $ "name" "listener" "values" $listener) }}
{{- $replicas := $values.replicas | default 1 | int }}
{{- if include "metlog.generatesToken" . }}
{{- $secret := printf "%s-query-token" (include "metlog.name" .) }}
{{- $variable := dict "name" "METLOG_QUERY_TOKEN" "valueFrom" (dict "secretKeyRef" (dict "name" $secret "key" "token")) }}
{{- $_ := set $values "env" (prepend $values.env $variable) }}
apiVersion: v1
kind: Secret
{{ include "metlog.metadata" (dict "root" $ "name" "server" "objectName" $secret) }}
data:
  {{- /* An upgrade keeps the token, since servers with different ones share no queries. */}}
  token: {{ ((lookup "v1" "Secret" .Release.Namespace $secret).data).token | default (randAlphaNum 43 | b64enc) | quote }}
---
{{- end }}
{{ include "metlog.configMap" $component }}
---
apiVersion: apps/v1
kind: Deployment
{{ include "metlog.metadata" $component }}
spec:
  replicas: {{ $replicas }}
  {{- with $values.updateStrategy }}
  strategy: {{ toJson . }}
  {{- end }}
  {{- with $values.minReadySeconds }}
  minReadySeconds: {{ int . }}
  {{- end }}
  selector:
    matchLabels: {{- include "metlog.selector" $component | nindent 6 }}
  template:
    {{- include "metlog.pod" $component | nindent 4 }}
        - {name: data, emptyDir: {}}
      tolerations: {{ toJson $values.tolerations }}
      topologySpreadConstraints:
        {{- with $values.topologySpreadConstraints }}{{ toYaml . | nindent 8 }}{{ else }}
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "metlog.selector" $component | nindent 14 }}
        {{- end }}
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
{{ include "metlog.service" $component }}
  ports:
    {{- range $ports }}
    {{ include "metlog.queryPort" (dict "root" $ "port" .) }}
    {{- end }}
{{- else if $values.service }}
{{- fail "server.service: the servers have no Service until config.access has users, tokens, groups or insecure" }}
{{- end }}
{{- else if (.Values.server | default dict).distributed }}
{{- fail "server.distributed needs the chart's servers: listener.kind=DaemonSet, listener.program=metlog-agent and no gateways" }}
{{- else if (.Values.server).enabled }}
{{- /* The notes name the keys that are left out here: see _unused.tpl. */}}
{{- range $key, $value := omit .Values.server "enabled" "replicas" "config" "resources" "nodeSelector" "affinity" "tolerations" "priorityClassName" }}
{{- if $value }}{{ fail (printf "server.%s: this release has no servers, which need a DaemonSet of metlog-agent" $key) }}{{ end }}
{{- end }}
{{- end }}
