{{- define "quorate.selector" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{- define "quorate.labels" -}}
{{ include "quorate.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* Helm reads a number in a file as a float, and would print a large one with an exponent. */}}
{{- define "quorate.cluster" -}}
{{- $_ := required "give the cluster's number in the value cluster; an installation that had none has the number 7" .Values.cluster -}}
{{ kindIs "string" .Values.cluster | ternary .Values.cluster (int64 .Values.cluster) }}
{{- end }}

{{/* The node number of each pod, with spaces between them. */}}
{{- define "quorate.nodes" }}
{{- $nodes := list }}
{{- range until (int .Values.replicas) }}{{ $nodes = get $.Values.nodeNumbers (toString .) | default (add1 .) | int | append $nodes }}{{ end }}
{{- if ne (len (uniq $nodes)) (len $nodes) }}{{ fail "two pods have the same node number; change nodeNumbers" }}{{ end }}
{{- join " " $nodes }}
{{- end }}
