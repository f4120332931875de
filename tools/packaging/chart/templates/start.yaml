{{- $name := include "quorate.name" . }}
{{- if and .Values.founding (gt (int .Values.replicas) 15) }}
  {{- fail "at most 15 replicas can found a cluster; add the others later" }}
{{- end }}
{{- $domain := include "quorate.domain" . }}
{{- $addresses := list }}
{{- $founders := list }}
{{- range $pod, $node := include "quorate.nodes" . | splitList " " | compact }}
  {{- $addresses = printf "%s-%d.%s:4000" $name $pod $domain | append $addresses }}
  {{- $founders = printf "%s=%s" $node (last $addresses) | append $founders }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ quote $name }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
data:
  # The script is not in the pod's template, so that a change of `founding` restarts no pod.
  start.sh: |
    nodes=({{ include "quorate.nodes" . }})
    node=${nodes[${HOSTNAME##*-}]}
    data=/var/lib/quorate/node
    # This file has flags that hold until the node has been ready once.
    flags=/var/lib/quorate/flags
    {{- if .Values.secrets.nodeTls }}
    # All pods share one settings file, which names this link.
    ln -sfn /run/quorate/node-$node /tmp/tls
    {{- end }}
    format() { quorate format --data-dir $data --cluster {{ include "quorate.cluster" . }} --node $node "$@"; }
    if [ ! -e $data/quorate.toml ]; then
      {{- if .Values.founding }}
      # The node itself finds out whether the cluster exists already, and then gets its data from the others.
      format --nodes {{ join "," $founders }} --groups {{ int .Values.groups }} --cores {{ .Values.cores }}
      {{- else }}
      # A node that joins a running cluster with a new volume has lost its disk.
      echo --lost-disk >$flags
      sync $flags ${flags%/*}
      format --join {{ join "," $addresses }} --address $HOSTNAME.{{ $domain }}:4000 {{- if .Values.secrets.nodeTls }} --tls /tmp/tls{{ end }} ||
        # A restore may fill this volume next, and its node must not start with that flag.
        { [ -e $data/quorate.toml ] || rm -f $flags; exit 1; }
      {{- end }}
    fi
    # The folder keeps the names with which it was formatted, which may be short or have another domain.
    stored=$data/addresses.toml
    if [ -e $stored ]; then
      sed -E 's/"({{ $name }}-[0-9]+)[.]{{ $name }}([.][^:]*[.])?:/"\1.{{ $domain }}:/' $stored >$data.addresses
      if [ "$(<$data.addresses)" = "$(<$stored)" ]; then rm $data.addresses; else sync $data.addresses; mv $data.addresses $stored; fi
    fi
    [ -e $flags ] || exec quorate start
    # A pod that cannot start offers no way to correct the file.
    quorate start $(cat $flags) --help >/dev/null || { mv $flags $flags.refused; grep -o -e --lost-disk $flags.refused >$flags || rm $flags; exit 1; }
    is_ready() (exec 3<>/dev/tcp/0.0.0.0/9640 && printf 'GET /ready HTTP/1.0\r\n\r\n' >&3 && grep -q '200 OK' <&3)
    while sleep 1 && kill -0 $$; do if is_ready; then exec rm $flags; fi; done 2>/dev/null &
    exec quorate start $(cat $flags)
