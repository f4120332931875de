# docs/reference/kubernetes.md explains how to make the secrets that these values name.

# The name of the StatefulSet, and the start of all other names. Without it, the release's name is used. Never change
# it, because the names of the volumes follow from it.
fullnameOverride: ""
# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local

# The image from tools/packaging/Containerfile. Without a tag, the chart's version is used.
image: { repository: quorate, tag: "", pullSecrets: [] }

# The cluster's number, which is required. Give each cluster its own, because clients tell clusters apart by it.
cluster: null
# The first groups, which count only when the cluster is founded.
groups: 1
# The number of pods. Pod 0 is node 1, and so on.
replicas: 3
# Other node numbers for some pods, such as `{ "3": 14 }`. The number of a removed node cannot be used again.
nodeNumbers: {}
# Whether pods with empty volumes may found a cluster. They do so only if all volumes are empty, and the store has no
# history of it. It must be false once nodes have been added, removed or restored, or `cores` has changed.
founding: true
# The cores of each node. Request twice as many processors.
cores: 1

resources:
  requests: { cpu: "2", memory: 4Gi }
  # Without a limit of processors, a node would pin its cores to processors that it shares with other pods.
  limits: { cpu: "2", memory: 4Gi }
storage: { size: 100Gi, className: "" }
# Further volumes and their mounts, in the form of Kubernetes, such as a share for a folder store or a key file.
extraVolumes: []
extraVolumeMounts: []
# The pods read their volumes and secrets through `fsGroup`. Set it to "" where the platform assigns one, as OpenShift does.
podSecurityContext:
  runAsNonRoot: true
  fsGroup: 9640
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }

# No two pods share a machine. With DoNotSchedule, they must also be spread evenly over the zones that have machines.
# A cluster without zones needs ScheduleAnyway.
zoneSpread: DoNotSchedule
nodeSelector: {}
tolerations: []
podLabels: {}
podAnnotations: {}
# A service account that may use the object store, in place of credentials.
serviceAccountName: ""

# The names of existing secrets. An empty name turns the feature off.
secrets:
  # Its key `token` protects the console and the metrics. It is required.
  admin: quorate-admin
  # Its key `tokens.toml` says which tokens the HTTP API accepts.
  tokens: ""
  # A TLS secret with the server certificate of the HTTP API.
  httpTls: ""
  # The start of the names of the nodes' certificates: with `quorate-node`, node 1 has the secret `quorate-node-1`.
  # It is required, unless `settings.trust_network` is true.
  nodeTls: ""
  # Its key `keys` encrypts the volumes and the backup.
  keys: ""
  # Its keys become variables, such as AWS_ACCESS_KEY_ID.
  environment: ""

# The HTTP API is served if there are tokens or certificates of nodes.
http:
  # Serve plain HTTP, because an ingress ends TLS.
  behindProxy: false
  serviceType: ClusterIP
  serviceAnnotations: {}

# Serve TigerBeetle's clients, with one stable address for each pod.
tigerbeetle: false

# The object store, such as s3://bucket/prefix. Without one there is no backup.
backup: { store: "", retention: keep }

# Let only the nodes, and the pods with the label `quorate-client: "true"`, reach the ports that take no token.
networkPolicy: true

monitoring:
  # A PodMonitor and the alerts, for the Prometheus operator.
  prometheus: false
  # A ConfigMap with the dashboard, for Grafana's sidecar.
  grafana: false
  # The labels by which your Prometheus selects those objects.
  labels: {}

# Further settings of the nodes, such as `log_max: 32GiB`.
settings: {}
