{{/* What the components share. Except for metlog.name, each template takes (dict "root" $ "name" COMPONENT). A component
without a service account and secrets of its own adds the "owner" of those, and its "values". */}}

{{- define "metlog.name" -}}
{{- ternary .Release.Name (printf "%s-metlog" .Release.Name) (contains "metlog" .Release.Name) | trunc 54 | trimSuffix "-" -}}
{{- end -}}

{{- define "metlog.componentName" -}}
{{ include "metlog.name" .root }}-{{ .name }}
{{- end -}}

{{- define "metlog.selector" -}}
app.kubernetes.io/name: metlog
app.kubernetes.io/instance: {{ .root.Release.Name | quote }}
app.kubernetes.io/component: {{ .name }}
{{- end -}}

{{- define "metlog.metadata" -}}
metadata:
  name: {{ include "metlog.componentName" . }}
  namespace: {{ .root.Release.Namespace | quote }}
  labels:
    {{- include "metlog.selector" . | nindent 4 }}
    app.kubernetes.io/version: {{ .root.Chart.AppVersion | quote }}
    app.kubernetes.io/managed-by: {{ .root.Release.Service }}
{{- end -}}

{{/* A ClusterRole for the component's service account, which also takes "resource" and "verbs". */}}
{{- define "metlog.clusterRole" -}}
{{- $account := include "metlog.componentName" . -}}
{{- $role := printf "%s:%s" .root.Release.Namespace $account | quote -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ $role }}}
rules: [{apiGroups: [""], resources: [{{ .resource }}], verbs: {{ toJson .verbs }}}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ $role }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }}}
subjects: [{kind: ServiceAccount, name: {{ $account }}, namespace: {{ quote .root.Release.Namespace }}}]
{{- end -}}

{{/* A pod template's metadata and the start of its spec, which ends inside `volumes`. */}}
{{- define "metlog.pod" -}}
{{- $values := .values | default (get .root.Values .name) -}}
{{- $checksum := print (include (printf "metlog.%s.config" .name) .root) (toJson $values.secrets) | sha256sum -}}
metadata:
  labels: {{- include "metlog.selector" . | nindent 4 }}
  annotations: {{ merge (dict "checksum/config" $checksum) ($values.podAnnotations | default dict) | toJson }}
spec:
  serviceAccountName: {{ include "metlog.componentName" (.owner | default .) }}
  enableServiceLinks: false
  terminationGracePeriodSeconds: 60
  imagePullSecrets: {{ toJson .root.Values.image.pullSecrets }}
  {{- pick $values "nodeSelector" "affinity" "priorityClassName" | toYaml | nindent 2 }}
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    {{- if $values.containerLogs }}
    # containerd lets the group root read its logs.
    supplementalGroups: [0]
    {{- end }}
    seccompProfile: {type: RuntimeDefault}
  volumes:
    - name: config
      configMap: {name: {{ include "metlog.componentName" . }}}
    {{- with $values.extraVolumes }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end -}}

{{/* The start of a container, which ends inside `volumeMounts`. */}}
{{- define "metlog.container" -}}
{{- $values := .values | default (get .root.Values .name) -}}
{{- $image := .root.Values.image -}}
{{- /* YAML reads a tag of digits as a number, which would be printed with an exponent. */ -}}
{{- $tag := $image.tag | default .root.Chart.AppVersion | toJson | trimAll `"` -}}
- name: {{ .name }}
  image: "{{ required "set image.repository to where you pushed the image" $image.repository }}:{{ $tag }}"
  imagePullPolicy: {{ $image.pullPolicy }}
  resources: {{ toJson $values.resources }}
  terminationMessagePolicy: FallbackToLogsOnError
  securityContext:
    allowPrivilegeEscalation: false
    readOnlyRootFilesystem: true
    capabilities: {drop: [ALL]}
  env:
    - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
    - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
  {{- if or $values.secrets $values.existingSecret }}
  envFrom:
    {{- if $values.secrets }}
    - secretRef: {name: {{ include "metlog.componentName" (.owner | default .) }}}
    {{- end }}
    {{- with $values.existingSecret }}
    - secretRef: {name: {{ quote . }}}
    {{- end }}
  {{- end }}
  volumeMounts:
    - {name: config, mountPath: /etc/metlog, readOnly: true}
    {{- with $values.extraVolumeMounts }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end -}}

{{- define "metlog.configMap" -}}
apiVersion: v1
kind: ConfigMap
{{ include "metlog.metadata" . }}
data:
  metlog.toml: |
    {{- range $section, $content := include (printf "metlog.%s.config" .name) .root | fromJson }}
    {{- if kindIs "map" $content }}
    {{- range $key, $value := $content }}
    {{- if not (kindIs "invalid" $value) }}
    {{ $section }}.{{ $key }} = {{ include "metlog.toml" $value }}
    {{- end }}
    {{- end }}
    {{- else if $content }}
    {{ $section }} = {{ include "metlog.toml" $content }}
    {{- end }}
    {{- end }}
{{- end -}}

{{/* A container's HTTP port and its probes. Also takes "program", and "hasReplicas" if another pod can take its requests. */}}
{{- define "metlog.probes" -}}
{{- $config := include (printf "metlog.%s.config" .name) .root | fromJson -}}
{{- $addresses := ternary (list $config.query.listen) $config.query.listen (kindIs "string" $config.query.listen) -}}
{{- $port := regexFind ":[0-9]+$" (first $addresses) | trimPrefix ":" | default "5580" -}}
{{- $reachable := include "metlog.queryPorts" (dict "query" (pick $config.query "listen")) | fromJsonArray -}}
{{- $hasTls := dig "access" "tls" "certificate" "" $config -}}
ports: [{name: query, containerPort: {{ $port }}}]
{{- /* A listener that drops messages stays ready: it counts them, and its status says why. */}}
{{- range $probe, $failures := dict "startupProbe" 360 "readinessProbe" 6 "livenessProbe" 24 }}
{{- $needsStore := and (eq $probe "readinessProbe") (not (empty $.hasReplicas)) }}
{{ $probe }}:
  {{- if and $hasTls $reachable }}
  httpGet: {port: {{ (first $reachable).port | int }}, path: {{ ternary "/health/ready" "/login" $needsStore }}, scheme: HTTPS}
  {{- else }}
  exec: {command: [/usr/bin/{{ $.program }}, health, {{ ternary "--ready" "--live" $needsStore }}{{ if ne $port "5580" }}, --server, "127.0.0.1:{{ $port }}"{{ end }}]}
  {{- end }}
  periodSeconds: 5
  timeoutSeconds: 5
  failureThreshold: {{ ternary 2 $failures $needsStore }}
{{- end }}
{{- end -}}
