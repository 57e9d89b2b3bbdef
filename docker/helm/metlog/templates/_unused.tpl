{{/* Finds the values that other values leave without effect, such as a storage class for a DaemonSet. The notes name them.
They are not refused, because values files that have them must keep working. */}}

{{/* A line for each of the "keys" of "values" that differs from its default. Also takes their "path", and "why". */}}
{{- define "metlog.unusedKeys" -}}
{{- /* The defaults that are not empty. A template cannot read values.yaml. */ -}}
{{- $defaults := dict "enabled" true "podMetadata" true "protocol" "TCP" "maxUnavailable" 1 "replicas" 2
  "size" "20Gi" "hostPath" "/var/lib/metlog-kubernetes" "chownImage" "docker.io/library/busybox:1.37"
  "resources" (dict "requests" (dict "cpu" "250m" "memory" "1Gi") "limits" (dict "memory" "3Gi"))
  "topics" (list (dict "table" "pings" "format" "trace_report")) -}}
{{- range $key, $value := .values -}}
  {{- $isSet := ternary (ne (toJson $value) (toJson (get $defaults $key))) (not (empty $value)) (hasKey $defaults $key) -}}
  {{- if and $isSet (or (not $.keys) (has $key $.keys)) }}{{ printf "\n  %s%s: %s" $.path $key $.why }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* A line for each value without effect. The values of a component that is not `enabled` need no mention. */}}
{{- define "metlog.unused" -}}
{{- $listener := .Values.listener -}}
{{- $volume := $listener.persistence -}}
{{- $budget := $listener.podDisruptionBudget -}}
{{- $perNode := eq $listener.kind "DaemonSet" -}}
{{- /* Each rule has its condition, the path, the values there, their keys (or none, for all), and the reason. */ -}}
{{- $rules := list
  (list true "" .Values (list "enabled") "only for the condition of a parent chart")
  (list (and (.Values.server).enabled (not (include "metlog.hasServer" .))) "server." .Values.server list "this release has no servers")
  (list (not (and $listener.enabled .Values.kafka.brokers)) "kafka." .Values.kafka list "needs a listener and kafka.brokers")
  (list (not (include "metlog.prober.values" . | fromJson).enabled) "zookeeper." .Values.zookeeper list "only for probers") -}}
{{- if $listener.enabled -}}
  {{- $config := include (ternary "metlog.listener.config" "metlog.server.config" (empty (include "metlog.hasServer" .))) . | fromJson -}}
  {{- $hasClaim := and $volume.enabled (not $perNode) -}}
  {{- $ports := $listener.ports | default dict -}}
  {{- $rules = concat $rules (list
    (list (not $hasClaim) "listener.persistence." $volume (list "size" "storageClass" "existingClaim") "only for a Deployment with persistence")
    (list (and $hasClaim $volume.existingClaim) "listener.persistence." $volume (list "storageClass") "the claim exists already")
    (list (not (and $volume.enabled $perNode)) "listener.persistence." $volume (list "hostPath" "chownImage") "only for a DaemonSet with persistence")
    (list $perNode "listener.podDisruptionBudget." $budget list "only for a Deployment")
    (list (not (kindIs "invalid" ($budget).minAvailable)) "listener.podDisruptionBudget." $budget (list "maxUnavailable") "minAvailable replaces it")
    (list (not $listener.containerLogs) "listener." $listener (list "podMetadata") "needs listener.containerLogs")
    (list (not ($config.access).tls) "listener.config.access." $listener.config.access (list "tls") "queries are served only on loopback")) -}}
  {{- range $key, $port := pick $ports "flight" "jaeger_query" -}}
    {{- $rules = append $rules (list true (printf "listener.ports.%s." $key) $port (list "protocol" "targetPort") "queries are served over TCP, at the port itself") -}}
  {{- end -}}
{{- end -}}
{{- range $name, $values := dict "listener" $listener "server" .Values.server "prober" (include "metlog.prober.values" . | fromJson) -}}
  {{- if ($values).enabled -}}
    {{- $rules = append $rules (list true (printf "%s.podAnnotations." $name) $values.podAnnotations (list "checksum/config") "the chart sets it; use another name") -}}
    {{- range $key, $value := $values.config -}}
      {{- $isWritten := or $value (and (eq $key "mesh") (kindIs "map" $value)) -}}
      {{- if not (or $isWritten (kindIs "invalid" $value)) }}{{ printf "\n  %s.config.%s: %s is left out of metlog.toml" $name $key (toJson $value) }}{{ end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- range $rules -}}
  {{- if first . }}{{ include "metlog.unusedKeys" (dict "path" (index . 1) "values" (index . 2) "keys" (index . 3) "why" (last .)) }}{{ end -}}
{{- end -}}
{{- end -}}
