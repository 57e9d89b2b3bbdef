{{- /* The service account, configuration and secrets of each component. */ -}}
{{- range $name, $values := dict "listener" .Values.listener "agent" (include "metlog.prober.values" . | fromJson) }}
{{- $component := dict "root" $ "name" $name }}
{{- if $values.enabled }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "metlog.metadata" $component }}
  annotations: {{ toJson $values.serviceAccountAnnotations }}
automountServiceAccountToken: {{ not (empty (or $values.zoneLabel $values.rackLabel (and $values.containerLogs $values.podMetadata))) }}
---
{{ include "metlog.configMap" $component }}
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
