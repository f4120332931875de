# Three nodes on three machines. Build the image from the Containerfile, put its name below, then:
#   kubectl create secret generic quorate-admin --from-literal=token="$(head -c 24 /dev/urandom | base64)"
#   kubectl apply -f kubernetes.yaml
#   kubectl port-forward quorate-0 9640      # the console; the token is the password
#   kubectl exec quorate-0 -- quorate status
#   kubectl get services -l quorate-gateway  # TigerBeetle's clients take the pods' CLUSTER-IP:3000, in this order
# To add a fourth pod, which is node 4:
#   kubectl scale statefulset quorate --replicas 4
#   kubectl exec quorate-0 -- quorate cluster members --add 4=quorate-3.quorate:4000
# Remove a node with `quorate cluster members --remove` before you scale down. Its number, and so its pod, cannot come back.
# There are no certificates here: only the NetworkPolicy keeps others from moving money, and the console warns of that.
apiVersion: v1
kind: ConfigMap
metadata: { name: quorate }
data:
  node.toml: |
    data_dir = "/var/lib/quorate/node"
    listen = "[::]:4000"
    io = "threads"  # the default seccomp profile bars io_uring
    log_format = "json"
    admin = "0.0.0.0:9640"
    admin_token_file = "/run/quorate/token"
    tigerbeetle = "0.0.0.0:3000"
    tigerbeetle_anywhere = true
---
apiVersion: v1
kind: Service
metadata: { name: quorate }
spec:
  clusterIP: None
  # A node becomes ready only after it has found the others.
  publishNotReadyAddresses: true
  selector: { app: quorate }
  ports:
    - { name: tigerbeetle, port: 3000 }
    - { name: core-0, port: 4000 }
    - { name: admin, port: 9640 }
---
# TigerBeetle's clients take only IP addresses, and a pod gets a new one whenever it is replaced. So each
# pod has a Service, whose address stays. The last two are for a cluster that grows to five pods.
apiVersion: v1
kind: Service
metadata: { name: quorate-0, labels: { quorate-gateway: "true" } }
spec:
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: quorate-0 }
  ports: [{ name: tigerbeetle, port: 3000 }]
---
apiVersion: v1
kind: Service
metadata: { name: quorate-1, labels: { quorate-gateway: "true" } }
spec:
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: quorate-1 }
  ports: [{ name: tigerbeetle, port: 3000 }]
---
apiVersion: v1
kind: Service
metadata: { name: quorate-2, labels: { quorate-gateway: "true" } }
spec:
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: quorate-2 }
  ports: [{ name: tigerbeetle, port: 3000 }]
---
apiVersion: v1
kind: Service
metadata: { name: quorate-3, labels: { quorate-gateway: "true" } }
spec:
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: quorate-3 }
  ports: [{ name: tigerbeetle, port: 3000 }]
---
apiVersion: v1
kind: Service
metadata: { name: quorate-4, labels: { quorate-gateway: "true" } }
spec:
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: quorate-4 }
  ports: [{ name: tigerbeetle, port: 3000 }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: quorate }
spec:
  serviceName: quorate
  replicas: 3
  # One by one, the first would wait for a majority for ever.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: quorate }
  template:
    metadata:
      labels: { app: quorate }
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 9640
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: quorate }
      containers:
        - name: quorate
          image: quorate:0.1.0
          # An empty volume is formatted and filled by the others. Never replace two volumes at once.
          command:
            - bash
            - -ec
            - |
              let "node = ${HOSTNAME##*-} + 1"
              data=/var/lib/quorate/node
              one=quorate-0.quorate:4000 two=quorate-1.quorate:4000 three=quorate-2.quorate:4000
              format() { quorate format --data-dir $data --cluster 7 --node $node "$@"; }
              # A pod joins the running cluster. If there is none, the first three pods found it.
              [ -e $data/quorate.toml ] ||
                format --join $one,$two,$three --address $HOSTNAME.quorate:4000 ||
                { [ $node -le 3 ] && format --nodes 1=$one,2=$two,3=$three; } || exit
              exec quorate start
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
          resources:
            requests: { cpu: "2", memory: 4Gi }
            limits: { memory: 4Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            - { name: settings, mountPath: /etc/quorate }
            - { name: token, mountPath: /run/quorate }
      volumes:
        - { name: settings, configMap: { name: quorate } }
        - { name: token, secret: { secretName: quorate-admin } }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 100Gi }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: quorate }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: quorate }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { name: quorate }
spec:
  podSelector:
    matchLabels: { app: quorate }
  ingress:
    - from:
        - podSelector:
            matchLabels: { app: quorate }
        - podSelector:
            matchLabels: { quorate-client: "true" }
    - ports: [{ port: 9640 }]
