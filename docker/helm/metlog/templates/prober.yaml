{{- /* The probers, the headless Service through which they find their first peers, and their right to read node labels. */ -}}
{{- $values := include "metlog.prober.values" . | fromJson }}
{{- if $values.enabled }}
{{- $component := dict "root" $ "name" "agent" "values" $values "perNode" true }}
apiVersion: apps/v1
kind: DaemonSet
{{ include "metlog.metadata" $component }}
spec:
  {{- with $values.updateStrategy }}
  updateStrategy: {{ toJson . }}
  {{- end }}
  {{- with $values.minReadySeconds }}
  minReadySeconds: {{ int . }}
  {{- end }}
  selector:
    matchLabels: {{- include "metlog.selector" $component | nindent 6 }}
  template:
    {{- include "metlog.pod" $component | nindent 4 }}
      tolerations: {{ toJson $values.tolerations }}
      {{- if $values.hostNetwork }}
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      containers:
        {{- include "metlog.container" $component | nindent 8 }}
          args:
            - mesh
            - --config=/etc/metlog/metlog.toml
            {{- with $values.zoneLabel }}
            - --zone-label={{ . }}
            {{- end }}
            {{- with $values.rackLabel }}
            - --rack-label={{ . }}
            {{- end }}
          ports:
            - {name: probe-tcp, containerPort: 5570, protocol: TCP}
            - {name: probe-udp, containerPort: 5570, protocol: UDP}
            - {name: gossip, containerPort: 5571, protocol: UDP}
          {{- range list "readinessProbe" "livenessProbe" }}
          {{ . }}:
            httpGet: {port: probe-tcp, path: /}
            timeoutSeconds: 5
            failureThreshold: 6
          {{- end }}
---
apiVersion: v1
kind: Service
{{ include "metlog.metadata" $component }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "metlog.selector" $component | nindent 4 }}
  ports: [{name: gossip, port: 5571, protocol: UDP}]
{{- if or $values.zoneLabel $values.rackLabel }}
---
{{ include "metlog.clusterRole" (merge (dict "resource" "nodes" "verbs" (list "get")) $component) }}
{{- end }}
{{- end }}
