---
# Source: semel/templates/networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: semel-controller
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: controller
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: "semel"
      app.kubernetes.io/instance: "semel"
      app.kubernetes.io/component: controller
  policyTypes: [Ingress, Egress]
  egress:
    - to: [{"podSelector":{"matchLabels":{"app.kubernetes.io/instance":"semel","app.kubernetes.io/name":"semel"}}}]
    # DNS. OpenShift's listens on 5353.
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}, {port: 5353, protocol: UDP}, {port: 5353, protocol: TCP}]
    - ports:
      - port: 9000
      to:
      - podSelector:
          matchLabels:
            app: minio
  ingress:
    - ports: [{port: 9191}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: semel
              app.kubernetes.io/name: semel
    - ports: [{port: 9291}]
---
# Source: semel/templates/networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: semel-broker
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: "semel"
      app.kubernetes.io/instance: "semel"
      app.kubernetes.io/component: broker
  policyTypes: [Ingress, Egress]
  egress:
    - to: [{"podSelector":{"matchLabels":{"app.kubernetes.io/instance":"semel","app.kubernetes.io/name":"semel"}}}]
    # DNS. OpenShift's listens on 5353.
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}, {port: 5353, protocol: UDP}, {port: 5353, protocol: TCP}]
    - ports:
      - port: 9000
      to:
      - podSelector:
          matchLabels:
            app: minio
  ingress:
    - ports: [{port: 9092}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: semel
              app.kubernetes.io/name: semel
        - podSelector:
            matchLabels:
              semel-client: "true"
    - ports: [{port: 9190}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: semel
              app.kubernetes.io/name: semel
    - ports: [{port: 9290}]
---
# Source: semel/templates/networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: semel-transaction-coordinator
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: transaction-coordinator
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: "semel"
      app.kubernetes.io/instance: "semel"
      app.kubernetes.io/component: transaction-coordinator
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 9192}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: semel
              app.kubernetes.io/name: semel
    - ports: [{port: 9292}]
---
# Source: semel/templates/networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: semel-group-coordinator
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: group-coordinator
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: "semel"
      app.kubernetes.io/instance: "semel"
      app.kubernetes.io/component: group-coordinator
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 9193}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: semel
              app.kubernetes.io/name: semel
    - ports: [{port: 9293}]
---
# Source: semel/templates/broker.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: semel-broker
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  maxUnavailable: 1
  # One that is down for good doesn't keep its node from being emptied. Several that have data do: they may be all that is left.
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels:
      app.kubernetes.io/name: "semel"
      app.kubernetes.io/instance: "semel"
      app.kubernetes.io/component: broker
---
# Source: semel/templates/controller.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: semel-controller
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: controller
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  maxUnavailable: 1
  # One that is down for good doesn't keep its node from being emptied. Several that have data do: they may be all that is left.
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels:
      app.kubernetes.io/name: "semel"
      app.kubernetes.io/instance: "semel"
      app.kubernetes.io/component: controller
---
# Source: semel/templates/coordinators.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: semel-transaction-coordinator
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: transaction-coordinator
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  maxUnavailable: 1
  # One that is down for good doesn't keep its node from being emptied. Several that have data do: they may be all that is left.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: "semel"
      app.kubernetes.io/instance: "semel"
      app.kubernetes.io/component: transaction-coordinator
---
# Source: semel/templates/coordinators.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: semel-group-coordinator
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: group-coordinator
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  maxUnavailable: 1
  # One that is down for good doesn't keep its node from being emptied. Several that have data do: they may be all that is left.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: "semel"
      app.kubernetes.io/instance: "semel"
      app.kubernetes.io/component: group-coordinator
---
# Source: semel/templates/broker.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: semel-broker
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
  annotations:
    semel/closed: "true"
data:
  broker.toml: |
    controllers = ["semel-controller-1.semel-controller.log.svc.cluster.local:9191", "semel-controller-2.semel-controller.log.svc.cluster.local:9191", "semel-controller-3.semel-controller.log.svc.cluster.local:9191"]
    log-dirs = ["/var/lib/semel/broker"]
    stop-patience-seconds = 120
    
    [kafka]
    listen = "0.0.0.0:9092"
    advertised = "semel-broker-{id}.semel-broker.log.svc.cluster.local:9092"
    
    [grpc]
    listen = "0.0.0.0:9190"
    advertised = "semel-broker-{id}.semel-broker.log.svc.cluster.local:9190"
    
    [settings]
    "min.insync.replicas" = "2"
    "semel.object.store.credentials.file" = "/etc/semel-store-keys/credentials"
    "semel.object.store.endpoint" = "http://minio:9000"
    "semel.object.store.url" = "s3://semel"
    "semel.open.listeners" = "*,PLAINTEXT"
    
    [telemetry]
    log-filter = "info"
    log-format = "json"
---
# Source: semel/templates/controller.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: semel-controller
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: controller
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
  annotations:
    semel/founders: "3"
data:
  controller.toml: |
    # For whoever has no log and is not among [voters].
    join = ["semel-controller-1.semel-controller.log.svc.cluster.local:9191", "semel-controller-2.semel-controller.log.svc.cluster.local:9191", "semel-controller-3.semel-controller.log.svc.cluster.local:9191"]
    data = "/var/lib/semel/controller"
    num-partitions = 1
    
    [settings]
    "semel.open.listeners" = "*,PLAINTEXT"
    
    [telemetry]
    log-filter = "info"
    log-format = "json"

    # Who begins the cluster. An upgrade removes it once that is done.
    [voters]
    1 = "semel-controller-1.semel-controller.log.svc.cluster.local:9191"
    2 = "semel-controller-2.semel-controller.log.svc.cluster.local:9191"
    3 = "semel-controller-3.semel-controller.log.svc.cluster.local:9191"
---
# Source: semel/templates/coordinators.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: semel-transaction-coordinator
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: transaction-coordinator
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
data:
  coordinator.toml: |
    controllers = ["semel-controller-1.semel-controller.log.svc.cluster.local:9191", "semel-controller-2.semel-controller.log.svc.cluster.local:9191", "semel-controller-3.semel-controller.log.svc.cluster.local:9191"]
    checkpoints = "/var/lib/semel"
    [settings]
    "semel.open.listeners" = "*,PLAINTEXT"
    
    [telemetry]
    log-filter = "info"
    log-format = "json"
---
# Source: semel/templates/coordinators.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: semel-group-coordinator
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: group-coordinator
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
data:
  coordinator.toml: |
    controllers = ["semel-controller-1.semel-controller.log.svc.cluster.local:9191", "semel-controller-2.semel-controller.log.svc.cluster.local:9191", "semel-controller-3.semel-controller.log.svc.cluster.local:9191"]
    checkpoints = "/var/lib/semel"
    [settings]
    "semel.open.listeners" = "*,PLAINTEXT"
    
    [telemetry]
    log-filter = "info"
    log-format = "json"
---
# Source: semel/templates/broker.yaml
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-semel-broker-0
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
  annotations:
    helm.sh/resource-policy: keep
    # Argo CD heeds Helm's word when the application goes, but not when only the claim does.
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 20Gi}}
---
# Source: semel/templates/broker.yaml
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-semel-broker-1
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
  annotations:
    helm.sh/resource-policy: keep
    # Argo CD heeds Helm's word when the application goes, but not when only the claim does.
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 20Gi}}
---
# Source: semel/templates/broker.yaml
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-semel-broker-2
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
  annotations:
    helm.sh/resource-policy: keep
    # Argo CD heeds Helm's word when the application goes, but not when only the claim does.
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 20Gi}}
---
# Source: semel/templates/controller.yaml
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-semel-controller-1
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: controller
  annotations:
    helm.sh/resource-policy: keep
    # Argo CD heeds Helm's word when the application goes, but not when only the claim does.
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 2Gi}}
---
# Source: semel/templates/controller.yaml
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-semel-controller-2
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: controller
  annotations:
    helm.sh/resource-policy: keep
    # Argo CD heeds Helm's word when the application goes, but not when only the claim does.
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 2Gi}}
---
# Source: semel/templates/controller.yaml
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-semel-controller-3
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: controller
  annotations:
    helm.sh/resource-policy: keep
    # Argo CD heeds Helm's word when the application goes, but not when only the claim does.
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 2Gi}}
---
# Source: semel/templates/broker.yaml
# Each broker by its own name, for clients that know which one they want.
apiVersion: v1
kind: Service
metadata:
  name: semel-broker
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  clusterIP: None
  # A broker that catches up may lead other partitions already.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
  ports:
    - {name: "kafka", port: 9092, targetPort: "kafka"}
    - {name: grpc, port: 9190, targetPort: grpc, appProtocol: kubernetes.io/h2c}
    - {name: http, port: 9290, targetPort: http}
---
# Source: semel/templates/broker.yaml
# Any broker, for clients that begin.
apiVersion: v1
kind: Service
metadata:
  name: "semel"
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: client
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  selector:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
  ports:
    - {name: "kafka", port: 9092, targetPort: "kafka"}
    - {name: grpc, port: 9190, targetPort: grpc, appProtocol: kubernetes.io/h2c}
---
# Source: semel/templates/controller.yaml
apiVersion: v1
kind: Service
metadata:
  name: semel-controller
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: controller
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  clusterIP: None
  # They find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: controller
  ports:
    - {name: grpc, port: 9191, targetPort: grpc, appProtocol: kubernetes.io/h2c}
    - {name: http, port: 9291, targetPort: http}
---
# Source: semel/templates/coordinators.yaml
apiVersion: v1
kind: Service
metadata:
  name: semel-transaction-coordinator
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: transaction-coordinator
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: transaction-coordinator
  ports:
    - {name: grpc, port: 9192, targetPort: grpc, appProtocol: kubernetes.io/h2c}
    - {name: http, port: 9292, targetPort: http}
---
# Source: semel/templates/coordinators.yaml
apiVersion: v1
kind: Service
metadata:
  name: semel-group-coordinator
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: group-coordinator
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: group-coordinator
  ports:
    - {name: grpc, port: 9193, targetPort: grpc, appProtocol: kubernetes.io/h2c}
    - {name: http, port: 9293, targetPort: http}
---
# Source: semel/templates/coordinators.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: semel-transaction-coordinator
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: transaction-coordinator
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
  annotations:
    semel/replicas: "2"
spec:
  replicas: 2
  strategy:
    # With hard anti-affinity there may be no node for one more.
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  selector:
    matchLabels:
      app.kubernetes.io/name: "semel"
      app.kubernetes.io/instance: "semel"
      app.kubernetes.io/component: transaction-coordinator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: "semel"
        app.kubernetes.io/instance: "semel"
        app.kubernetes.io/component: transaction-coordinator
      annotations:
        checksum/config: 2a061dc59885653cc12e75b776b4c2ad4f26b262f3e52f4c6a4d2c036f4a250f
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: "semel"
                  app.kubernetes.io/instance: "semel"
                  app.kubernetes.io/component: transaction-coordinator
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "semel"
              app.kubernetes.io/instance: "semel"
              app.kubernetes.io/component: transaction-coordinator
      # SIGTERM hands the shards over while they are still served.
      terminationGracePeriodSeconds: 30
      containers:
        - name: coordinator
          image: localhost/semel-transaction-coordinator:0.2.0
          imagePullPolicy: IfNotPresent
          args: [--config, /etc/semel/coordinator.toml]
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: SEMEL_GRPC__ADVERTISED
              value: $(POD_IP):9192
          envFrom:
            - configMapRef: {name: semel-lock-tls, optional: true}
            - configMapRef: {name: semel-lock-nodes, optional: true}
          ports:
            - {name: grpc, containerPort: 9192}
            - {name: http, containerPort: 9292}
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 100m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/semel, readOnly: true}
            - {name: checkpoints, mountPath: /var/lib/semel}
      volumes:
        - name: config
          configMap:
            name: semel-transaction-coordinator
        # Spares reading whole logs when a container, not the pod, starts again.
        - name: checkpoints
          emptyDir: {}
---
# Source: semel/templates/coordinators.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: semel-group-coordinator
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: group-coordinator
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
  annotations:
    semel/replicas: "2"
spec:
  replicas: 2
  strategy:
    # With hard anti-affinity there may be no node for one more.
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  selector:
    matchLabels:
      app.kubernetes.io/name: "semel"
      app.kubernetes.io/instance: "semel"
      app.kubernetes.io/component: group-coordinator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: "semel"
        app.kubernetes.io/instance: "semel"
        app.kubernetes.io/component: group-coordinator
      annotations:
        checksum/config: 2a061dc59885653cc12e75b776b4c2ad4f26b262f3e52f4c6a4d2c036f4a250f
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: "semel"
                  app.kubernetes.io/instance: "semel"
                  app.kubernetes.io/component: group-coordinator
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "semel"
              app.kubernetes.io/instance: "semel"
              app.kubernetes.io/component: group-coordinator
      # SIGTERM hands the shards over while they are still served.
      terminationGracePeriodSeconds: 30
      containers:
        - name: coordinator
          image: localhost/semel-group-coordinator:0.2.0
          imagePullPolicy: IfNotPresent
          args: [--config, /etc/semel/coordinator.toml]
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: SEMEL_GRPC__ADVERTISED
              value: $(POD_IP):9193
          envFrom:
            - configMapRef: {name: semel-lock-tls, optional: true}
            - configMapRef: {name: semel-lock-nodes, optional: true}
          ports:
            - {name: grpc, containerPort: 9193}
            - {name: http, containerPort: 9293}
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 100m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/semel, readOnly: true}
            - {name: checkpoints, mountPath: /var/lib/semel}
      volumes:
        - name: config
          configMap:
            name: semel-group-coordinator
        # Spares reading whole logs when a container, not the pod, starts again.
        - name: checkpoints
          emptyDir: {}
---
# Source: semel/templates/tools.yaml
# The command line at hand (kubectl exec), and what happens in the cluster as its log.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: semel-toolbox
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: tool
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: "semel"
      app.kubernetes.io/instance: "semel"
      app.kubernetes.io/component: tool
      semel/part: toolbox
  template:
    metadata:
      labels:
        app.kubernetes.io/name: "semel"
        app.kubernetes.io/instance: "semel"
        app.kubernetes.io/component: tool
        semel/part: toolbox
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      terminationGracePeriodSeconds: 2
      containers:
        - name: semel
          args: [cluster, watch, --wait]
          
          image: localhost/semel:0.2.0
          imagePullPolicy: IfNotPresent
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # What it said last is in the pod's status.
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: SEMEL_SERVER
              value: semel:9190
          volumeMounts:
            - {name: scratch, mountPath: /tmp}
      volumes:
        - name: scratch
          emptyDir: {}
---
# Source: semel/templates/broker.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: semel-broker
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  serviceName: semel-broker
  replicas: 3
  # All start at once: one alone can't catch up. An upgrade still takes one after the other, as each becomes ready, and a broker
  # is ready when its replicas are in sync.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: "semel"
      app.kubernetes.io/instance: "semel"
      app.kubernetes.io/component: broker
  template:
    metadata:
      labels:
        app.kubernetes.io/name: "semel"
        app.kubernetes.io/instance: "semel"
        app.kubernetes.io/component: broker
      annotations:
        # Without the controllers' addresses: brokers learn of new ones by themselves.
        checksum/config: 49e97e57ca714c77649d62f016f0fc7bc85de779386fd721d4b088a275274806
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: "semel"
                  app.kubernetes.io/instance: "semel"
                  app.kubernetes.io/component: broker
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "semel"
              app.kubernetes.io/instance: "semel"
              app.kubernetes.io/component: broker
      # The patience, then the handover of what it leads, then the logs are closed.
      terminationGracePeriodSeconds: 180
      initContainers:
        - name: restore
          image: localhost/semel:0.2.0
          imagePullPolicy: IfNotPresent
          args:
            - backup
            - restore
            - "--from=s3://semel"
            - "--set=semel.object.store.credentials.file=/etc/semel-store-keys/credentials"
            - "--set=semel.object.store.endpoint=http://minio:9000"
            - "--name=drill"
            - "--cluster-id=MkU3OEVBNTcwNTJENDM2Qg"
            - --cut=1234567
            - --offset-gap=1000000
            - --brokers=0,1,2
            - --controllers=1,2,3
            - --node=broker-$(POD_INDEX)
            - --to=/var/lib/semel/broker
          env:
            - name: POD_INDEX
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 250m
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /var/lib/semel}
            - {name: store-keys, mountPath: /etc/semel-store-keys, readOnly: true}
      containers:
        - name: broker
          image: localhost/semel-broker:0.2.0
          imagePullPolicy: IfNotPresent
          args: [--config, /etc/semel/broker.toml]
          env:
            - name: SEMEL_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            # Empty is no rack.
            - name: SEMEL_RACK
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
          envFrom:
            - configMapRef: {name: semel-lock-tls, optional: true}
            - configMapRef: {name: semel-lock-nodes, optional: true}
            - configMapRef: {name: semel-lock-acls, optional: true}
            - configMapRef: {name: semel-lock-logins, optional: true}
            - configMapRef: {name: semel-lock-listener-tls, optional: true}
          ports:
            - {name: "kafka", containerPort: 9092}
            - {name: grpc, containerPort: 9190}
            - {name: http, containerPort: 9290}
          lifecycle:
            # Services stop sending new clients here first. SIGTERM then hands over what it leads.
            preStop: {sleep: {seconds: 2}}
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 250m
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/semel, readOnly: true}
            - {name: data, mountPath: /var/lib/semel}
            - {name: store-keys, mountPath: /etc/semel-store-keys, readOnly: true}
      volumes:
        - name: config
          configMap:
            name: semel-broker
        - {name: store-keys, secret: {secretName: "store-keys", defaultMode: 0440}}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  # The claims exist already, see above. One that is deleted with its pod, because its disk has died, is made again by this.
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
---
# Source: semel/templates/controller.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: semel-controller
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: controller
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  serviceName: semel-controller
  replicas: 3
  # A controller's id is its number, and 0 is nobody's.
  ordinals: {start: 1}
  podManagementPolicy: Parallel
  # Time for the log that a restart missed.
  minReadySeconds: 5
  selector:
    matchLabels:
      app.kubernetes.io/name: "semel"
      app.kubernetes.io/instance: "semel"
      app.kubernetes.io/component: controller
  template:
    metadata:
      labels:
        app.kubernetes.io/name: "semel"
        app.kubernetes.io/instance: "semel"
        app.kubernetes.io/component: controller
      annotations:
        # Without the controllers' addresses: those that run have them in their log.
        checksum/config: f62eef1f7cf4a4710f178d702419d04cc22ace7aadbb3525315819132e878ebd
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: "semel"
                  app.kubernetes.io/instance: "semel"
                  app.kubernetes.io/component: controller
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "semel"
              app.kubernetes.io/instance: "semel"
              app.kubernetes.io/component: controller
      terminationGracePeriodSeconds: 60
      initContainers:
        - name: restore
          image: localhost/semel:0.2.0
          imagePullPolicy: IfNotPresent
          args:
            - backup
            - restore
            - "--from=s3://semel"
            - "--set=semel.object.store.credentials.file=/etc/semel-store-keys/credentials"
            - "--set=semel.object.store.endpoint=http://minio:9000"
            - "--name=drill"
            - "--cluster-id=MkU3OEVBNTcwNTJENDM2Qg"
            - --cut=1234567
            - --offset-gap=1000000
            - --brokers=0,1,2
            - --controllers=1,2,3
            - --node=controller-$(POD_INDEX)
            - --to=/var/lib/semel/controller
          env:
            - name: POD_INDEX
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 100m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /var/lib/semel}
            - {name: store-keys, mountPath: /etc/semel-store-keys, readOnly: true}
      containers:
        - name: controller
          image: localhost/semel-controller:0.2.0
          imagePullPolicy: IfNotPresent
          args: [--config, /etc/semel/controller.toml]
          env:
            - name: SEMEL_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: SEMEL_GRPC__ADVERTISED
              value: $(POD_NAME).semel-controller.log.svc.cluster.local:9191
          envFrom:
            - configMapRef: {name: semel-lock-tls, optional: true}
            - configMapRef: {name: semel-lock-nodes, optional: true}
            - configMapRef: {name: semel-lock-acls, optional: true}
          ports:
            - {name: grpc, containerPort: 9191}
            - {name: http, containerPort: 9291}
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 100m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/semel, readOnly: true}
            - {name: data, mountPath: /var/lib/semel}
      volumes:
        - name: config
          configMap:
            name: semel-controller
        - {name: store-keys, secret: {secretName: "store-keys", defaultMode: 0440}}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  # The claims exist already, see above. One that is deleted with its pod, because its disk has died, is made again by this.
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 2Gi}}
---
# Source: semel/templates/tools.yaml
# `helm test`: a small bank moves money in transactions while its own services are killed, then every transfer is counted.
apiVersion: v1
kind: Pod
metadata:
  name: semel-exactly-once
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: tool
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  
  restartPolicy: Never
  terminationGracePeriodSeconds: 2
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: bank
      args: [demo, bank, --cluster, "semel:9190", --seconds, "10"]
      
      image: localhost/semel:0.2.0
      imagePullPolicy: IfNotPresent
      resources:
        requests: {cpu: 50m, memory: 64Mi}
        limits: {memory: 512Mi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      # What it said last is in the pod's status.
      terminationMessagePolicy: FallbackToLogsOnError
      env:
        - name: SEMEL_SERVER
          value: semel:9190
      volumeMounts:
        - {name: books, mountPath: /tmp}
  volumes:
    - name: books
      emptyDir: {}
---
# Source: semel/templates/tools.yaml
apiVersion: batch/v1
kind: Job
metadata:
  name: semel-settle
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: tool
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
  annotations:
    helm.sh/hook: pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 1
  # What failed is there to be read for a day, also after the release has gone.
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels:
        app.kubernetes.io/name: "semel"
        app.kubernetes.io/instance: "semel"
        app.kubernetes.io/component: tool
        app.kubernetes.io/version: "0.2.0"
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: semel-0.2.0
    spec:
      
      restartPolicy: Never
      terminationGracePeriodSeconds: 2
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: make-way
          args:
            - cluster
            - make-way
            - --yes
            - --brokers=3
            - --controllers=3
          
          image: localhost/semel:0.2.0
          imagePullPolicy: IfNotPresent
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # What it said last is in the pod's status.
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: SEMEL_SERVER
              value: semel:9190
          volumeMounts:
            - {name: scratch, mountPath: /tmp}
      volumes:
        - name: scratch
          emptyDir: {}
---
# Source: semel/templates/tools.yaml
apiVersion: batch/v1
kind: Job
metadata:
  name: semel-settle
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: tool
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 3
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels:
        app.kubernetes.io/name: "semel"
        app.kubernetes.io/instance: "semel"
        app.kubernetes.io/component: tool
        app.kubernetes.io/version: "0.2.0"
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: semel-0.2.0
    spec:
      
      restartPolicy: Never
      terminationGracePeriodSeconds: 2
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: settle
          args:
            - cluster
            - settle
            - --yes
            - --brokers=3
            - --controllers=3
            - --controller-address=semel-controller-{id}.semel-controller.log.svc.cluster.local:9191
            - --upgrade
          
          image: localhost/semel:0.2.0
          imagePullPolicy: IfNotPresent
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # What it said last is in the pod's status.
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: SEMEL_SERVER
              value: semel:9190
          volumeMounts:
            - {name: scratch, mountPath: /tmp}
      volumes:
        - name: scratch
          emptyDir: {}
