{{- $name := include "quorate.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ quote $name }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # A node becomes ready only after it has found the others.
  publishNotReadyAddresses: true
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - { name: core-0, port: 4000 }
    - { name: admin, port: 9640 }
{{- if or .Values.secrets.tokens .Values.secrets.nodeTls }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ print $name "-api" | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations: {{ include "quorate.strings" .Values.http.serviceAnnotations }}
spec:
  type: {{ .Values.http.serviceType }}
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - { name: {{ ternary "http" "https" .Values.http.behindProxy }}, port: 8400 }
{{- end }}
{{- if .Values.tigerbeetle }}
{{- range until (int .Values.replicas) }}
---
# TigerBeetle's clients take only IP addresses, and a pod gets a new one whenever it is replaced.
apiVersion: v1
kind: Service
metadata:
  name: {{ print $name "-" . | quote }}
  labels: {{- include "quorate.labels" $ | nindent 4 }}
spec:
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ print $name "-" . | quote }}
  ports:
    - { name: tigerbeetle, port: 3000 }
{{- end }}
{{- end }}
{{- if .Values.networkPolicy }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ quote $name }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "quorate.selector" . | nindent 14 }}
        - podSelector:
            matchLabels: { quorate-client: "true" }
    # These ports ask for a token or a certificate.
    - ports: [{ port: 8400 }, { port: 9640 }]
{{- end }}
