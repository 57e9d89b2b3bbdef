{{/* What the components share. Unless it says otherwise, each template takes (dict "root" $ "name" COMPONENT "values" VALUES).
A component without a service account and secrets of its own adds the "owner" of those. */}}

{{/* Takes the root. */}}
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

{{/* The chart's "own" labels, with `commonLabels` and the user's further "labels". Takes those two and "root". */}}
{{- define "metlog.labels" -}}
{{- $added := dict -}}
{{- include "metlog.override" (list $added .root.Values.commonLabels .labels) -}}
{{- range $key, $_ := $added -}}
  {{- if hasKey $.own $key }}{{ fail (printf "the chart sets the label %s itself" $key) }}{{ end -}}
{{- end -}}
{{- merge $added .own | toYaml -}}
{{- end -}}

{{/* Takes a list of maps, and merges the others into the first. Unlike with mergeOverwrite, a null removes a key. */}}
{{- define "metlog.override" -}}
{{- $target := first . -}}
{{- range rest . -}}
  {{- range $key, $value := . -}}
    {{- if kindIs "invalid" $value -}}
      {{- $_ := unset $target $key -}}
    {{- else if and (kindIs "map" $value) (kindIs "map" (get $target $key)) -}}
      {{- include "metlog.override" (list (get $target $key) $value) -}}
    {{- else -}}
      {{- $_ := set $target $key (deepCopy $value) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* An object's metadata. Also takes its "labels", and an "objectName" instead of the component's. */}}
{{- define "metlog.metadata" -}}
{{- $own := dict "app.kubernetes.io/version" .root.Chart.AppVersion "app.kubernetes.io/managed-by" .root.Release.Service -}}
{{- $own = merge $own (include "metlog.selector" . | fromYaml) -}}
metadata:
  name: {{ with .objectName }}{{ quote . }}{{ else }}{{ include "metlog.componentName" . }}{{ end }}
  namespace: {{ .root.Release.Namespace | quote }}
  labels: {{- include "metlog.labels" (dict "root" .root "own" $own "labels" .labels) | nindent 4 }}
{{- end -}}

{{/* The name of the component's service account. */}}
{{- define "metlog.account" -}}
{{- (.values.serviceAccount).name | default (include "metlog.componentName" .) -}}
{{- end -}}

{{/* "true" if the component calls the API server, and otherwise "false". */}}
{{- define "metlog.needsToken" -}}
{{- not (empty (or .values.zoneLabel .values.rackLabel (and .values.containerLogs .values.podMetadata))) -}}
{{- end -}}

{{/* A Service up to its ports, with the component's `service` in its spec. Also takes the "defaults" of that spec. */}}
{{- define "metlog.service" -}}
{{- $service := .values.service | default dict -}}
{{- $spec := .defaults | default dict -}}
{{- range $key, $value := omit $service "annotations" "labels" -}}
  {{- if or $value (kindIs "bool" $value) }}{{ $_ := set $spec $key $value }}{{ end -}}
{{- end -}}
apiVersion: v1
kind: Service
{{ include "metlog.metadata" (dict "root" .root "name" .name "labels" $service.labels) }}
  annotations: {{ $service.annotations | default dict | toJson }}
spec:
  {{- with $spec }}{{ toYaml . | nindent 2 }}{{ end }}
  selector: {{- include "metlog.selector" . | nindent 4 }}
{{- end -}}

{{/* A Service's port for queries, with what `listener.ports` says about it. Takes "root", and a "port" of metlog.queryPorts. */}}
{{- define "metlog.queryPort" -}}
{{- $more := dict -}}
{{- range pick (.root.Values.listener.ports | default dict) "flight" "jaeger_query" -}}
  {{- if and . (eq (int .port) (int $.port.port)) }}{{ $more = . }}{{ end -}}
{{- end -}}
- {name: {{ $more.name | default .port.name }}, port: {{ int .port.port }}, protocol: TCP
{{- range $key, $value := pick $more "nodePort" "appProtocol" }}, {{ $key }}: {{ toJson $value }}{{ end }}}
{{- end -}}

{{/* A ClusterRole for the component's service account, which also takes "resource" and "verbs". */}}
{{- define "metlog.clusterRole" -}}
{{- $labels := .root.Values.commonLabels | default dict | toJson -}}
{{- $role := printf "%s:%s" .root.Release.Namespace (include "metlog.componentName" .) | quote -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ $role }}, labels: {{ $labels }}}
rules: [{apiGroups: [""], resources: [{{ .resource }}], verbs: {{ toJson .verbs }}}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ $role }}, labels: {{ $labels }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }}}
subjects: [{kind: ServiceAccount, name: {{ include "metlog.account" . | quote }}, namespace: {{ quote .root.Release.Namespace }}}]
{{- end -}}

{{/* The pod's security context, as JSON. */}}
{{- define "metlog.podSecurityContext" -}}
{{- $context := dict "runAsNonRoot" true "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532
  "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- /* The kubelet would not start a container that is both root and not. */ -}}
{{- range list .values.podSecurityContext .values.securityContext -}}
  {{- if and . (eq (toJson .runAsUser) "0") }}{{ $_ := set $context "runAsNonRoot" false }}{{ end -}}
{{- end -}}
{{- include "metlog.override" (list $context .values.podSecurityContext) -}}
{{- /* containerd lets the group root read its logs. */ -}}
{{- if .values.containerLogs }}{{ $_ := set $context "supplementalGroups" (append ($context.supplementalGroups | default list) 0.0 | uniq) }}{{ end -}}
{{- toJson $context -}}
{{- end -}}

{{/* Takes an affinity, and adds that the node is not Fargate's, which runs no DaemonSet. A node need match only one of the
terms, so each term gets the condition. */}}
{{- define "metlog.withoutFargate" -}}
{{- $affinity := deepCopy (. | default dict) -}}
{{- $condition := dict "key" "eks.amazonaws.com/compute-type" "operator" "NotIn" "values" (list "fargate") -}}
{{- $terms := (($affinity.nodeAffinity).requiredDuringSchedulingIgnoredDuringExecution).nodeSelectorTerms | default (list dict) -}}
{{- range $terms }}{{ $_ := set . "matchExpressions" (append (.matchExpressions | default list) $condition) }}{{ end -}}
{{- $required := dict "requiredDuringSchedulingIgnoredDuringExecution" (dict "nodeSelectorTerms" $terms) -}}
{{- include "metlog.override" (list $affinity (dict "nodeAffinity" $required)) -}}
{{- toJson $affinity -}}
{{- end -}}

{{/* A pod template's metadata and the start of its spec, which ends inside `volumes`. Also takes "perNode" for a DaemonSet. */}}
{{- define "metlog.pod" -}}
{{- $values := .values -}}
{{- $checksum := print (include (printf "metlog.%s.config" .name) .root) (toJson $values.secrets) | sha256sum -}}
{{- $nodeSelector := dict "kubernetes.io/os" "linux" -}}
{{- include "metlog.override" (list $nodeSelector $values.nodeSelector) -}}
metadata:
  labels: {{- include "metlog.labels" (dict "root" .root "own" (include "metlog.selector" . | fromYaml) "labels" $values.podLabels) | nindent 4 }}
  annotations: {{ merge (dict "checksum/config" $checksum) ($values.podAnnotations | default dict) | toJson }}
spec:
  serviceAccountName: {{ include "metlog.account" (.owner | default .) | quote }}
  automountServiceAccountToken: {{ include "metlog.needsToken" . }}
  enableServiceLinks: false
  terminationGracePeriodSeconds: 60
  imagePullSecrets: {{ toJson .root.Values.image.pullSecrets }}
  nodeSelector: {{ toJson $nodeSelector }}
  affinity: {{ if .perNode }}{{ include "metlog.withoutFargate" $values.affinity }}{{ else }}{{ $values.affinity | default dict | toJson }}{{ end }}
  {{- range $key, $value := pick $values "priorityClassName" "dnsConfig" "hostAliases" }}
  {{- with $value }}{{ dict $key . | toYaml | nindent 2 }}{{ end }}
  {{- end }}
  securityContext: {{ include "metlog.podSecurityContext" . }}
  volumes:
    - name: config
      configMap: {name: {{ include "metlog.componentName" . }}}
    {{- with $values.extraVolumes }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end -}}

{{/* A container's variables, as JSON. Of those with one name, the last one's value takes the first one's place. */}}
{{- define "metlog.env" -}}
{{- /* The image opens every default port, but here `listener.ports` decides. */ -}}
{{- $own := list (dict "name" "METLOG_BIND" "value" "127.0.0.1")
  (dict "name" "NODE_NAME" "valueFrom" (dict "fieldRef" (dict "fieldPath" "spec.nodeName")))
  (dict "name" "POD_IP" "valueFrom" (dict "fieldRef" (dict "fieldPath" "status.podIP"))) -}}
{{- $all := concat $own (.values.env | default list) -}}
{{- $last := dict -}}
{{- range $all }}{{ $_ := set $last .name . }}{{ end -}}
{{- $variables := list -}}
{{- range $all }}{{ $variables = append $variables (get $last .name) }}{{ end -}}
{{- uniq $variables | toJson -}}
{{- end -}}

{{/* The start of a container, which ends inside `volumeMounts`. Also takes "isAgent" if it runs metlog-agent. */}}
{{- define "metlog.container" -}}
{{- $values := .values -}}
{{- $security := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) -}}
{{- /* Kubernetes refuses a privileged container that may not gain privileges. */ -}}
{{- if ($values.securityContext).privileged }}{{ $_ := unset $security "allowPrivilegeEscalation" }}{{ end -}}
{{- include "metlog.override" (list $security $values.securityContext) -}}
{{- $image := .root.Values.image -}}
{{- /* YAML reads a tag of digits as a number, which would be printed with an exponent. */ -}}
{{- $tag := $image.tag | default .root.Chart.AppVersion | toJson | trimAll `"` -}}
- name: {{ .name }}
  image: "{{ required "set image.repository to where you pushed the image" $image.repository }}:{{ $tag }}{{ with $image.digest }}@{{ . }}{{ end }}"
  imagePullPolicy: {{ $image.pullPolicy }}
  resources: {{ include "metlog.resources" (dict "resources" $values.resources "isAgent" (not (empty .isAgent))) }}
  terminationMessagePolicy: FallbackToLogsOnError
  securityContext: {{ toJson $security }}
  env: {{ include "metlog.env" . }}
  {{- if or $values.secrets $values.existingSecret $values.envFrom }}
  envFrom:
    {{- if $values.secrets }}
    - secretRef: {name: {{ include "metlog.componentName" (.owner | default .) }}}
    {{- end }}
    {{- with $values.existingSecret }}
    - secretRef: {name: {{ quote . }}}
    {{- end }}
    {{- with $values.envFrom }}{{ toYaml . | nindent 4 }}{{ end }}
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
    {{- /* Even an empty [mesh] turns the listener's own prober on. */}}
    {{- if and (eq $section "mesh") (eq (toJson $content) "{}") }}
    mesh = {}
    {{- else if kindIs "map" $content }}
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
