{{- /* The service account, configuration and secrets of each component. */ -}}
{{- range $name := list "listener" "agent" }}
{{- $values := get $.Values $name }}
{{- $component := dict "root" $ "name" $name }}
{{- if $values.enabled }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "metlog.metadata" $component }}
  annotations: {{ toJson $values.serviceAccountAnnotations }}
automountServiceAccountToken: {{ not (empty (or $values.zoneLabel $values.rackLabel (and $values.containerLogs $values.podMetadata))) }}
---
apiVersion: v1
kind: ConfigMap
{{ include "metlog.metadata" $component }}
data:
  metlog.toml: |
    {{- range $section, $content := include (printf "metlog.%s.config" $name) $ | fromJson }}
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
{{- with $values.secrets }}
---
apiVersion: v1
kind: Secret
{{ include "metlog.metadata" $component }}
data:
  {{- range $key, $value := . }}
  {{ quote $key }}: {{ b64enc $value | quote }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
