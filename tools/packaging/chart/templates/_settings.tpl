{{/* The nodes' settings file. The driver is `threads`, because the default seccomp profile bars io_uring. */}}
{{- define "quorate.settings" }}
{{- $secrets := .Values.secrets }}
{{- $all := dict "cluster" (include "quorate.cluster" .) "data_dir" "/var/lib/quorate/node" "listen" "[::]:4000" "cores" .Values.cores "admin" "[::]:9640" "admin_token_file" "/run/quorate/admin/token" }}
{{- if and $secrets.httpTls .Values.http.behindProxy }}
  {{- fail "give either secrets.httpTls or http.behindProxy" }}
{{- else if and (or $secrets.httpTls .Values.http.behindProxy) (not $secrets.tokens) }}
  {{- fail "secrets.httpTls and http.behindProxy need secrets.tokens" }}
{{- else if and $secrets.tokens (not (or $secrets.httpTls $secrets.nodeTls .Values.http.behindProxy)) }}
  {{- fail "tokens would cross the network unprotected; give secrets.httpTls, or http.behindProxy=true if an ingress ends TLS" }}
{{- else if not (or $secrets.nodeTls .Values.settings.trust_network) }}
  {{- fail "other pods could move money, because not every network enforces policies; give secrets.nodeTls, or set settings.trust_network=true" }}
{{- end }}
{{- if or $secrets.tokens $secrets.nodeTls }}{{ $_ := set $all "http" "[::]:8400" }}{{ end }}
{{- if $secrets.tokens }}{{ $_ := set $all "http_tokens" "/run/quorate/tokens/tokens.toml" }}{{ end }}
{{- if $secrets.httpTls }}{{ $_ := set $all "http_tls" "/run/quorate/http" }}{{ end }}
{{- if .Values.http.behindProxy }}{{ $_ := set $all "http_behind_proxy" true }}{{ end }}
{{- if $secrets.nodeTls }}{{ $_ := set $all "tls" "/tmp/tls" }}{{ end }}
{{- if $secrets.keys }}{{ $_ := set $all "keys" "file:/run/quorate/keys/keys" }}{{ end }}
{{- if .Values.tigerbeetle }}{{ $all = merge $all (dict "tigerbeetle" "[::]:3000" "tigerbeetle_anywhere" (not $secrets.nodeTls)) }}{{ end }}
{{- with .Values.backup.store }}{{ $all = merge $all (dict "cold" . "cold_retention" $.Values.backup.retention) }}{{ end }}
{{- range keys .Values.settings }}
  {{- if hasKey $all . }}{{ fail (printf "settings.%s is set by the chart; remove it, and use the chart's own value" .) }}{{ end }}
{{- end }}
{{- range $key, $value := merge $all .Values.settings (dict "io" "threads" "log_format" "json") }}
{{ $key }} = {{ toRawJson $value }}
{{- end }}
{{- end }}
