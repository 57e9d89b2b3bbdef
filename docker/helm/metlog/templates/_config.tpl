{{/* The configurations of the components, as JSON, and their conversion to TOML. */}}

{{/* A value as inline TOML. Helm's toToml writes the integers of a values file as floats. */}}
{{- define "metlog.toml" -}}
{{- $parts := list -}}
{{- if kindIs "map" . -}}
  {{- range $key, $value := . -}}
    {{- if not (kindIs "invalid" $value) -}}
      {{- $parts = append $parts (printf "%s = %s" (toRawJson $key) (include "metlog.toml" $value)) -}}
    {{- end -}}
  {{- end -}}
  { {{ join ", " $parts }} }
{{- else if kindIs "slice" . -}}
  {{- range . }}{{ $parts = append $parts (include "metlog.toml" .) }}{{ end -}}
  [{{ join ", " $parts }}]
{{- else -}}
  {{ toRawJson . }}
{{- end -}}
{{- end -}}

{{/* Not empty if this `access` lets the web UI and SQL be served beyond the pod's loopback. */}}
{{- define "metlog.allowsRemote" -}}
{{- with . }}{{ if or .users .tokens .groups .insecure }}true{{ end }}{{ end -}}
{{- end -}}

{{/* Not empty if the listeners send their segments to gateways. */}}
{{- define "metlog.forwards" -}}
{{- if dig "sink" "forward" "gateways" "" .Values.listener.config }}true{{ end -}}
{{- end -}}

{{/* The ports of `query` in a configuration that other pods can reach, as a JSON list. The first of each kind is named "query" or "flight". */}}
{{- define "metlog.queryPorts" -}}
{{- $ports := list -}}
{{- $seen := dict -}}
{{- range $kind := list (list "listen" "query") (list "flight" "flight") -}}
  {{- $name := last $kind -}}
  {{- $addresses := get $.query (first $kind) | default list -}}
  {{- range ternary (list $addresses) $addresses (kindIs "string" $addresses) -}}
    {{- $port := regexFind ":[0-9]+$" . | trimPrefix ":" -}}
    {{- if and $port (not (hasKey $seen $port)) (not (regexMatch `^(127\.|\[::1\])` .)) -}}
      {{- $ports = append $ports (dict "name" (ternary (printf "%s-%s" $name $port) $name (hasKey $seen $name)) "port" (atoi $port)) -}}
      {{- $_ := set (set $seen $port true) $name true -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- toJson $ports -}}
{{- end -}}

{{/* Adds the addresses of `query` to a configuration, where its own values have none. Takes (dict "root" $ "config" CONFIG). */}}
{{- define "metlog.withQuery" -}}
{{- $host := ternary "127.0.0.1" "0.0.0.0" (empty (include "metlog.allowsRemote" .config.access)) -}}
{{- $query := dict "listen" (printf "%s:5580" $host) -}}
{{- $ports := .root.Values.listener.ports | default dict -}}
{{- with $ports.jaeger_query -}}
  {{- $_ := set $query "listen" (list $query.listen (printf "%s:%d" $host (int .port))) -}}
{{- end -}}
{{- with $ports.flight }}{{ $_ := set $query "flight" (printf "%s:%d" $host (int .port)) }}{{ end -}}
{{- $config := mergeOverwrite (dict "query" $query) .config -}}
{{- /* On the loopback alone, TLS protects nothing, and no probe could verify its certificate. */ -}}
{{- if and $config.access (not (include "metlog.queryPorts" $config | fromJsonArray)) }}{{ $_ := unset $config.access "tls" }}{{ end -}}
{{- toJson $config -}}
{{- end -}}

{{/* The listeners' binary. By default, values that rely on `metlog up` on every node keep it. */}}
{{- define "metlog.program" -}}
{{- $values := .Values.listener -}}
{{- $hasKafka := or .Values.kafka.brokers (dig "sink" "kafka" "brokers" "" $values.config) -}}
{{- $merges := eq (dig "warehouse" "compactor" "" $values.config | toString) "listener" -}}
{{- if eq ($values.program | default "") "metlog-agent" -}}
  {{- if and (ne $values.kind "DaemonSet") (not (include "metlog.forwards" .)) }}{{ fail "listener.program=metlog-agent needs listener.kind=DaemonSet" }}{{ end -}}
  {{- if or $hasKafka $merges }}{{ fail "Kafka and warehouse.compactor=listener need listener.program=metlog" }}{{ end -}}
{{- end -}}
{{- /* Outside a fleet, `metlog serve` evaluates no alerts. */ -}}
{{- $isAlone := eq (dig "fleet" "enabled" true $values.config | toString) "false" -}}
{{- /* A release that is upgraded with --reuse-values has no values for a server. */ -}}
{{- $needsUp := or (ne $values.kind "DaemonSet") $hasKafka $merges $isAlone (include "metlog.allowsRemote" $values.config.access) (not .Values.server) -}}
{{- /* A host that forwards has no SQL, so only Kafka needs more than the agent. */ -}}
{{- if include "metlog.forwards" . }}{{ $needsUp = $hasKafka }}{{ end -}}
{{- $values.program | default (ternary "metlog-agent" "metlog" (not $needsUp)) -}}
{{- end -}}

{{/* Not empty if the listeners run `metlog up`, and so serve the web UI and SQL. */}}
{{- define "metlog.runsUp" -}}
{{- if and (eq (include "metlog.program" .) "metlog") (not (include "metlog.forwards" .)) }}true{{ end -}}
{{- end -}}

{{/* Not empty if the chart runs `metlog serve`. Behind gateways, it has no store to serve. */}}
{{- define "metlog.hasServer" -}}
{{- if and .Values.listener.enabled (not (include "metlog.runsUp" .)) (not (include "metlog.forwards" .)) .Values.server.enabled }}true{{ end -}}
{{- end -}}

{{/* What the configurations of the listeners and the server share. */}}
{{- define "metlog.sharedConfig" -}}
{{- /* Objects in the store are named after the host name, so it must outlive the pod. */ -}}
{{- $listener := dict "hostname" (printf "%s.%s" .Release.Name .Release.Namespace) -}}
{{- /* Within the pod's terminationGracePeriodSeconds. */ -}}
{{- $_ := set $listener "stop_timeout" "45s" -}}
{{- if eq .Values.listener.kind "DaemonSet" -}}
  {{- $_ := set $listener "hostname" "${env:NODE_NAME}" -}}
  {{- if not (or (dig "sink" "parquet" "url" "" .Values.listener.config) (include "metlog.forwards" .)) -}}
    {{- fail "listener.kind=DaemonSet needs a shared store in listener.config.sink.parquet.url, or listener.config.sink.forward.gateways" -}}
  {{- end -}}
{{- end -}}
{{- range $key, $port := omit (.Values.listener.ports | default dict) "flight" "jaeger_query" -}}
  {{- with $port }}{{ $_ := set $listener $key (printf "0.0.0.0:%d" (.targetPort | default .port | int)) }}{{ end -}}
{{- end -}}
{{- $config := dict "data" "/var/lib/metlog" "listener" $listener -}}
{{- if .Values.kafka.brokers }}{{ $_ := set $config "sink" (dict "kafka" (deepCopy .Values.kafka)) }}{{ end -}}
{{- if not (or (include "metlog.runsUp" .) (include "metlog.forwards" .)) }}{{ $_ := set $config "warehouse" (dict "compactor" "serve") }}{{ end -}}
{{- $config = mergeOverwrite $config (deepCopy .Values.listener.config) -}}
{{- include "metlog.fitJournal" (dict "root" . "config" $config) -}}
{{- $graphite := dig "sink" "graphite" dict $config | default dict -}}
{{- $hasOwnPaths := regexMatch `\{hostname\}|\$\{env:` ($graphite.prefix | default "") -}}
{{- if and (eq .Values.listener.kind "DaemonSet") $graphite.address (not $hasOwnPaths) (ne (toString $graphite.running_totals) "false") -}}
  {{- fail "the nodes would overwrite each other in carbon: set listener.config.sink.graphite.prefix to hosts.{hostname}" -}}
{{- end -}}
{{- /* The listener would refuse this too, but only once the previous pod is gone. */ -}}
{{- $isInPod := regexMatch `^(localhost|127\.[0-9.]+|\[::1\]):` ($graphite.address | default "") -}}
{{- if and $graphite.address (not $isInPod) (not (hasKey $graphite "prefix")) (ne (toString $graphite.running_totals) "false") -}}
  {{- fail "set listener.config.sink.graphite.prefix: to an empty string if no other host sends to that carbon" -}}
{{- end -}}
{{- if .Values.listener.containerLogs -}}
  {{- if ne .Values.listener.kind "DaemonSet" }}{{ fail "listener.containerLogs needs listener.kind=DaemonSet" }}{{ end -}}
  {{- /* The listener's own log is left out: what it says about reading must not become more to read. */ -}}
  {{- $own := printf "/var/log/pods/%s_%s-*/listener/*" .Release.Namespace (include "metlog.name" . | trunc 40) -}}
  {{- $pods := dict "paths" (list "/var/log/pods/*/*/*.log") "exclude" (list $own) -}}
  {{- $_ := set $config.listener "files" (append ($config.listener.files | default list) $pods) -}}
  {{- if .Values.listener.podMetadata -}}
    {{- $_ := merge $config.listener (dict "kubernetes" (dict "node" "${env:NODE_NAME}")) -}}
  {{- end -}}
{{- end -}}
{{- toJson $config -}}
{{- end -}}

{{- define "metlog.listener.config" -}}
{{- include "metlog.withQuery" (dict "root" . "config" (include "metlog.sharedConfig" . | fromJson)) -}}
{{- end -}}

{{/* Not empty if the servers share queries, and the values leave their `query.token` to the chart. */}}
{{- define "metlog.generatesToken" -}}
{{- $own := .Values.server.config.query | default dict -}}
{{- if and (or .Values.server.distributed $own.distributed (.Values.listener.config.query).distributed) (not (hasKey $own "token")) }}true{{ end -}}
{{- end -}}

{{- define "metlog.server.config" -}}
{{- $config := mergeOverwrite (include "metlog.sharedConfig" . | fromJson) (deepCopy .Values.server.config) -}}
{{- if .Values.server.distributed -}}
  {{- if not (and (dig "fleet" "token" "" $config) (dig "fleet" "networks" "" $config)) -}}
    {{- fail "server.distributed needs listener.config.fleet.token and listener.config.fleet.networks" -}}
  {{- end -}}
  {{- $config = mergeOverwrite (dict "query" (dict "distributed" true) "fleet" (dict "listen" "0.0.0.0:5581")) $config -}}
{{- end -}}
{{- if include "metlog.generatesToken" . -}}
  {{- $_ := set $config.query "token" "${env:METLOG_QUERY_TOKEN}" -}}
{{- else if and $config.query (not $config.query.token) -}}
  {{- $_ := unset $config.query "token" -}}
{{- end -}}
{{- include "metlog.withQuery" (dict "root" . "config" $config) -}}
{{- end -}}

{{/* The values of `prober`, overridden by those under its former name. */}}
{{- define "metlog.prober.values" -}}
{{- $values := mergeOverwrite (deepCopy (.Values.prober | default dict)) (deepCopy (.Values.agent | default dict)) -}}
{{- /* Helm removes a null only under the name that has the default, and Kubernetes would read a null quantity as 0. */ -}}
{{- range $kind, $quantities := $values.resources -}}
  {{- if kindIs "invalid" $quantities }}{{ $_ := unset $values.resources $kind }}{{ end -}}
  {{- range $name, $quantity := $quantities }}{{ if kindIs "invalid" $quantity }}{{ $_ := unset $quantities $name }}{{ end }}{{ end -}}
{{- end -}}
{{- toJson $values -}}
{{- end -}}

{{/* The prober's. Its component keeps the name "agent", which is in its selector. */}}
{{- define "metlog.agent.config" -}}
{{- $own := (include "metlog.prober.values" . | fromJson).config -}}
{{- $name := include "metlog.name" . -}}
{{- $mesh := dict "name" "${env:NODE_NAME}" "advertise" "${env:POD_IP}:5570" "mesh" (printf "%s.%s" $name .Release.Namespace) -}}
{{- if and .Values.listener.enabled .Values.listener.ports.metlog -}}
  {{- $_ := set $mesh "to" (printf "%s-listener:%d" $name (int .Values.listener.ports.metlog.port)) -}}
{{- else if not (dig "mesh" "to" "" $own) -}}
  {{- fail "probers need a listener: set prober.config.mesh.to" -}}
{{- end -}}
{{- if and (dig "listener" "keys" "" .Values.listener.config) (not (dig "listener" "keys" "" $own)) -}}
  {{- fail "the listener requires signatures: set one of its keys in prober.config.listener.keys" -}}
{{- end -}}
{{- with .Values.zookeeper.servers -}}
  {{- $_ := merge $mesh (dict "discovery" "zookeeper" "zookeeper" (dict "servers" (join "," .))) -}}
{{- else -}}
  {{- $_ := set $mesh "peers" (list (printf "%s-agent:5571" $name)) -}}
{{- end -}}
{{- mergeOverwrite (dict "mesh" $mesh) $own | toJson -}}
{{- end -}}
