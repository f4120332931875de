{{/* The name of the StatefulSet, and the start of all other names. */}}
{{- define "quorate.name" }}
{{- $name := .Values.fullnameOverride | default .Release.Name }}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,50}[a-z0-9])?$" $name) }}
  {{- fail "the release's name, or else fullnameOverride, must begin with a letter, and have at most 52 letters, digits and hyphens" }}
{{- end }}
{{- $name }}
{{- end }}

{{/* The end of each pod's host name. With the last dot, no resolver tries it in other domains. */}}
{{- define "quorate.domain" -}}
{{ include "quorate.name" . }}.{{ .Release.Namespace }}.svc.{{ trimSuffix "." .Values.clusterDomain }}.
{{- end }}

{{/* A map as JSON, with each value as a string. Helm reads `true` and `8080` as other types, which Kubernetes refuses. */}}
{{- define "quorate.strings" }}
{{- $strings := dict }}
{{- range $key, $value := . }}
  {{- if kindIs "string" $value }}{{ $_ := set $strings $key $value }}
  {{- else if not (kindIs "invalid" $value) }}{{ $_ := set $strings $key (toRawJson $value) }}{{ end }}
{{- end }}
{{- toJson $strings }}
{{- end }}

{{- define "quorate.selector" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ include "quorate.name" . | quote }}
{{- end }}

{{- define "quorate.labels" -}}
{{ include "quorate.selector" . }}
app.kubernetes.io/managed-by: {{ quote .Release.Service }}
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
