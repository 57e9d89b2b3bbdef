{{- /* The service account, configuration and secrets of each component. */ -}}
{{- range $name, $values := dict "listener" .Values.listener "agent" (include "metlog.prober.values" . | fromJson) }}
{{- $component := dict "root" $ "name" $name "values" $values }}
{{- if $values.enabled }}
{{- if (($values.config).query).token }}
{{- fail "query.token lets its holder read every logger, so only servers may have it: move it to server.config" }}
{{- end }}
{{- $account := $values.serviceAccount | default dict }}
{{- $annotations := merge dict ($account.annotations | default dict) ($values.serviceAccountAnnotations | default dict) }}
{{- if ne (toJson $account.create) "false" }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "metlog.metadata" (dict "root" $ "name" $name "objectName" $account.name) }}
  annotations: {{ toJson $annotations }}
automountServiceAccountToken: {{ include "metlog.needsToken" $component }}
{{- else if not $account.name }}
{{- fail "serviceAccount.create=false needs serviceAccount.name" }}
{{- else if $annotations }}
{{- fail "with serviceAccount.create=false, the chart cannot annotate the account: do that where you create it" }}
{{- end }}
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
