{{- $name := include "quorate.name" . }}
{{- $labels := merge (include "quorate.labels" . | fromYaml) (include "quorate.strings" .Values.monitoring.labels | fromJson) | toJson }}
{{- if .Values.monitoring.prometheus }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ quote $name }}
  labels: {{ $labels }}
spec:
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: admin
      path: /metrics
      interval: 15s
      {{- with .Values.secrets.nodeTls }}
      scheme: https
      tlsConfig:
        # Every certificate that `quorate cert` issues to a node has this name.
        serverName: localhost
        ca:
          secret: { name: {{ printf "%s-%s" . (include "quorate.nodes" $ | splitList " " | compact | first) | quote }}, key: nodes.pem }
      {{- end }}
      authorization:
        credentials: { name: {{ quote .Values.secrets.admin }}, key: token }
      # The alerts and the dashboard expect these labels.
      relabelings:
        - { targetLabel: job, replacement: quorate }
        - { targetLabel: cluster, replacement: {{ include "quorate.cluster" . | quote }} }
        - { targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ quote $name }}
  labels: {{ $labels }}
spec: {{- .Files.Get "files/quorate.rules.yml" | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.grafana }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ print $name "-dashboard" | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
    grafana_dashboard: "1"
data: {{- (.Files.Glob "files/quorate.json").AsConfig | nindent 2 }}
{{- end }}
