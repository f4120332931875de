{{- $name := include "quorate.name" . }}
{{- $secrets := .Values.secrets }}
{{- $mounted := dict }}
{{- range $folder, $secret := dict "admin" $secrets.admin "tokens" $secrets.tokens "http" $secrets.httpTls "keys" $secrets.keys }}
  {{- if $secret }}{{ $_ := set $mounted $folder $secret }}{{ end }}
{{- end }}
{{- range include "quorate.nodes" . | splitList " " | compact }}
  {{- if $secrets.nodeTls }}{{ $_ := printf "%s-%s" $secrets.nodeTls . | set $mounted (printf "node-%s" .) }}{{ end }}
{{- end }}
{{- $tolerations := list }}
{{- range .Values.tolerations }}
  {{- $tolerations = include "quorate.strings" (omit . "tolerationSeconds") | fromJson | merge (pick . "tolerationSeconds") | append $tolerations }}
{{- end }}
{{- $pullSecrets := list }}
{{- range .Values.image.pullSecrets }}
  {{- $pullSecrets = kindIs "map" . | ternary . (dict "name" .) | include "quorate.strings" | fromJson | append $pullSecrets }}
{{- end }}
{{- $image := include "quorate.strings" (pick .Values.image "repository" "tag") | fromJson }}
{{- /* A parent chart cannot remove a default with null, so an empty string does that too. */}}
{{- $context := dict }}
{{- range $key, $value := .Values.podSecurityContext }}
  {{- if not (has $value (list nil "")) }}{{ $_ := set $context $key $value }}{{ end }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote $name }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  serviceName: {{ quote $name }}
  replicas: {{ .Values.replicas }}
  # One by one, the first would wait for a majority for ever.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "quorate.labels" . | fromYaml) (include "quorate.strings" .Values.podLabels | fromJson) | toYaml | nindent 8 }}
      # Each pod has its own copy of the settings, so that a mistake in them reaches only the first pod of a rollout.
      annotations: {{- merge (dict "node.toml" (include "quorate.settings" . | trim | printf "%s\n")) (include "quorate.strings" .Values.podAnnotations | fromJson) | toYaml | nindent 8 }}
    spec:
      # The links would be variables that begin with QUORATE_.
      enableServiceLinks: false
      automountServiceAccountToken: false
      serviceAccountName: {{ quote .Values.serviceAccountName }}
      imagePullSecrets: {{ toJson $pullSecrets }}
      nodeSelector: {{ include "quorate.strings" .Values.nodeSelector }}
      tolerations: {{ toJson $tolerations }}
      terminationGracePeriodSeconds: 60
      securityContext: {{ toJson $context }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "quorate.selector" . | nindent 18 }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.zoneSpread }}
          labelSelector:
            matchLabels: {{- include "quorate.selector" . | nindent 14 }}
      containers:
        - name: quorate
          image: {{ printf "%s:%s" $image.repository ($image.tag | default .Chart.AppVersion) | quote }}
          command: [bash, -e, /etc/quorate/start.sh]
          {{- if not .Values.settings.location }}
          env:
            # It is empty unless Kubernetes copies this label from the machine to the pod.
            - name: QUORATE_LOCATION
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" }
          {{- end }}
          {{- with $secrets.environment }}
          envFrom:
            - secretRef: { name: {{ quote . }} }
          {{- end }}
          ports:
            - { name: admin, containerPort: 9640 }
          # Formatting comes before the admin port opens.
          startupProbe:
            httpGet: { path: /live, port: admin }
            timeoutSeconds: 10
            failureThreshold: 60
          livenessProbe:
            httpGet: { path: /live, port: admin }
            timeoutSeconds: 10
          readinessProbe:
            httpGet: { path: /ready, port: admin }
            timeoutSeconds: 10
          lifecycle:
            # Load balancers learn of a pod's end only some seconds after it has begun.
            preStop:
              exec: { command: [sleep, "5"] }
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            - { name: settings, mountPath: /etc/quorate }
            - { name: tmp, mountPath: /tmp }
            {{- range $folder, $_ := $mounted }}
            - { name: {{ $folder }}, mountPath: /run/quorate/{{ $folder }} }
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - name: settings
          projected:
            sources:
              - configMap: { name: {{ quote $name }} }
              - downwardAPI:
                  items: [{ path: node.toml, fieldRef: { fieldPath: "metadata.annotations['node.toml']" } }]
        - { name: tmp, emptyDir: {} }
        {{- range $folder, $secret := $mounted }}
        # The mode is 0440. A pod needs the certificate of no other node.
        - { name: {{ $folder }}, secret: { secretName: {{ quote $secret }}, defaultMode: 288, optional: {{ hasPrefix "node-" $folder }} } }
        {{- end }}
        {{- range deepCopy (.Values.extraVolumes | default list) }}
        {{- if or (has .name (list "data" "settings" "tmp")) (hasKey $mounted .name) }}
          {{- fail (printf "the chart has a volume %s of its own; rename it in extraVolumes" .name) }}
        {{- end }}
        {{- with .csi }}{{ $_ := include "quorate.strings" .volumeAttributes | fromJson | set . "volumeAttributes" }}{{ end }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ quote .Values.storage.size }} }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ quote $name }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
