{{- /* The listener's workload, Service, volume, disruption budget, and right to watch pods. */ -}}
{{- if .Values.listener.enabled }}
{{- $values := .Values.listener }}
{{- $volume := $values.persistence }}
{{- $perNode := eq $values.kind "DaemonSet" }}
{{- $runsAgent := eq (include "metlog.program" .) "metlog-agent" }}
{{- $component := dict "root" $ "name" "listener" "values" $values "perNode" $perNode "isAgent" $runsAgent }}
{{- $strategy := $values.updateStrategy | default dict }}
{{- if and (not $perNode) $strategy (ne (toJson $strategy) `{"type":"Recreate"}`) }}
{{- fail "a Deployment's listener.updateStrategy must be Recreate, because a journal belongs to one process" }}
{{- else if and $volume.enabled (($strategy.rollingUpdate).maxSurge | toString | trimSuffix "%" | atoi) }}
{{- fail "listener.updateStrategy cannot have a maxSurge, because a node's journal belongs to one process" }}
{{- end }}
apiVersion: apps/v1
kind: {{ $values.kind }}
{{ include "metlog.metadata" $component }}
spec:
  {{- if not $perNode }}
  # A journal belongs to one process.
  replicas: 1
  strategy: {type: Recreate}
  {{- else if $strategy }}
  updateStrategy: {{ toJson $strategy }}
  {{- end }}
  {{- with $values.minReadySeconds }}
  minReadySeconds: {{ int . }}
  {{- end }}
  selector:
    matchLabels: {{- include "metlog.selector" $component | nindent 6 }}
  template:
    {{- include "metlog.pod" $component | nindent 4 }}
      {{- if $values.containerLogs }}
        - {name: pods, hostPath: {path: /var/log/pods, type: Directory}}
      {{- end }}
        - name: data
      {{- if not $volume.enabled }}
          emptyDir: {}
      {{- else if not $perNode }}
          persistentVolumeClaim: {claimName: {{ $volume.existingClaim | default (include "metlog.componentName" $component) | quote }}}
      {{- else }}
          hostPath: {path: "{{ $volume.hostPath }}/{{ .Release.Namespace }}/{{ .Release.Name }}", type: DirectoryOrCreate}
      # fsGroup does not apply to a hostPath.
      initContainers:
        - name: chown
          image: {{ quote $volume.chownImage }}
          {{- $user := dict "runAsUser" 65532 "runAsGroup" 65532 }}
          {{- range list $values.podSecurityContext $values.securityContext }}
          {{- range $key, $id := . }}{{ if not (kindIs "invalid" $id) }}{{ $_ := set $user $key $id }}{{ end }}{{ end }}
          {{- end }}
          command: [chown, "{{ int $user.runAsUser }}:{{ int $user.runAsGroup }}", /data]
          securityContext:
            runAsNonRoot: false
            runAsUser: 0
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL], add: [CHOWN]}
          volumeMounts: [{name: data, mountPath: /data}]
      {{- end }}
      {{- /* The Service routes within the node, so every node with a prober needs a listener. */}}
      tolerations: {{ concat ($values.tolerations | default list) (ternary ((include "metlog.prober.values" . | fromJson).tolerations | default list) list $perNode) | default list | toJson }}
      containers:
        {{- include "metlog.container" $component | nindent 8 }}
            - {name: data, mountPath: /var/lib/metlog}
            {{- if $values.containerLogs }}
            - {name: pods, mountPath: /var/log/pods, readOnly: true}
            {{- end }}
          {{- if $runsAgent }}
          command: [/usr/bin/metlog-agent]
          args: [--config, /etc/metlog/metlog.toml]
          {{- else }}
          args: [{{ ternary "listen" "up" (empty (include "metlog.runsUp" .)) }}, --config, /etc/metlog/metlog.toml]
          {{- end }}
          {{- include "metlog.probes" (dict "root" $ "name" "listener" "program" (include "metlog.program" .)) | nindent 10 }}
---
{{ include "metlog.service" (dict "root" $ "name" "listener" "values" $values "defaults" (ternary (dict "internalTrafficPolicy" "Local") dict $perNode)) }}
  ports:
    {{- $ports := include "metlog.queryPorts" (include "metlog.listener.config" . | fromJson) | fromJsonArray }}
    {{- /* Without SQL, a listener has only its status and live tail to serve. */}}
    {{- range ternary (slice $ports 0 (min 1 (len $ports))) $ports (empty (include "metlog.runsUp" .)) }}
    {{ include "metlog.queryPort" (dict "root" $ "port" .) }}
    {{- end }}
    {{- range $key, $port := omit ($values.ports | default dict) "flight" "jaeger_query" }}
    {{- with $port }}
    - {{ merge (dict "port" (int .port)) . (dict "name" (replace "_" "-" $key)) | toJson }}
    {{- end }}
    {{- end }}
{{- if and $values.containerLogs $values.podMetadata }}
---
{{ include "metlog.clusterRole" (merge (dict "resource" "pods" "verbs" (list "list" "watch")) $component) }}
{{- end }}
{{- if and (not $perNode) $volume.enabled (not $volume.existingClaim) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
{{ include "metlog.metadata" $component }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteOnce]
  {{- with $volume.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests: {storage: {{ quote $volume.size }}}
{{- end }}
{{- if and (not $perNode) $values.podDisruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "metlog.metadata" $component }}
spec:
  {{- $budget := omit $values.podDisruptionBudget "enabled" }}
  {{- if not (kindIs "invalid" $budget.minAvailable) }}{{ $budget = omit $budget "maxUnavailable" }}{{ end }}
  {{- range $key, $value := $budget }}
  {{ $key }}: {{ $value }}
  {{- end }}
  selector:
    matchLabels: {{- include "metlog.selector" $component | nindent 6 }}
{{- end }}
{{- end }}
