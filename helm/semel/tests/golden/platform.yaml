---
# Source: semel/templates/console.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: semel-console
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: console
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: "semel"
      app.kubernetes.io/instance: "semel"
      app.kubernetes.io/component: console
  policyTypes: [Ingress]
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
  policyTypes: [Ingress]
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
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 9092}]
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
# Source: semel/templates/networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: semel-registry
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: registry
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: "semel"
      app.kubernetes.io/instance: "semel"
      app.kubernetes.io/component: registry
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 8081}]
    - ports: [{port: 9294}]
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
# Source: semel/templates/registry.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: semel-registry
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: registry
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
      app.kubernetes.io/component: registry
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
    listen = "[::]:9092"
    advertised = "semel-broker-{id}.semel-broker.log.svc.cluster.local:9092"
    
    [grpc]
    listen = "[::]:9190"
    advertised = "semel-broker-{id}.semel-broker.log.svc.cluster.local:9190"
    
    [http]
    listen = "[::]:9290"
    
    [settings]
    "min.insync.replicas" = "2"
    "semel.open.listeners" = "*,PLAINTEXT"
    "semel.schema.registry.url" = "http://semel-registry.log.svc:8081"
    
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
    
    [grpc]
    listen = "[::]:9191"
    
    [http]
    listen = "[::]:9291"
    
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
    
    [grpc]
    listen = "[::]:9192"
    
    [http]
    listen = "[::]:9292"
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
    
    [grpc]
    listen = "[::]:9193"
    
    [http]
    listen = "[::]:9293"
---
# Source: semel/templates/registry.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: semel-registry
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: registry
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
data:
  registry.toml: |
    controllers = ["semel-controller-1.semel-controller.log.svc.cluster.local:9191", "semel-controller-2.semel-controller.log.svc.cluster.local:9191", "semel-controller-3.semel-controller.log.svc.cluster.local:9191"]
    topic = "_schemas"
    
    [rest]
    listen = "[::]:8081"
    
    [http]
    listen = "[::]:9294"
    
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
  ipFamilyPolicy: PreferDualStack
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
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
  ports:
    - {name: "kafka", port: 9092, targetPort: "kafka"}
    - {name: grpc, port: 9190, targetPort: grpc, appProtocol: kubernetes.io/h2c}
---
# Source: semel/templates/broker.yaml
apiVersion: v1
kind: Service
metadata:
  name: semel-external
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: external
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  type: NodePort
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
  ports:
    - {name: kafka, port: 9092, targetPort: "kafka", nodePort: 31392}
---
# Source: semel/templates/broker.yaml
apiVersion: v1
kind: Service
metadata:
  name: semel-broker-0-external
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: external
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  type: NodePort
  ipFamilyPolicy: PreferDualStack
  # Also while it catches up: it may lead other partitions already.
  publishNotReadyAddresses: true
  # Clients come to the broker's own node.
  externalTrafficPolicy: Local
  selector:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
    apps.kubernetes.io/pod-index: "0"
  ports:
    - {name: kafka, port: 9092, targetPort: "kafka", nodePort: 31393}
---
# Source: semel/templates/broker.yaml
apiVersion: v1
kind: Service
metadata:
  name: semel-broker-1-external
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: external
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  type: NodePort
  ipFamilyPolicy: PreferDualStack
  # Also while it catches up: it may lead other partitions already.
  publishNotReadyAddresses: true
  # Clients come to the broker's own node.
  externalTrafficPolicy: Local
  selector:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
    apps.kubernetes.io/pod-index: "1"
  ports:
    - {name: kafka, port: 9092, targetPort: "kafka", nodePort: 31394}
---
# Source: semel/templates/broker.yaml
apiVersion: v1
kind: Service
metadata:
  name: semel-broker-2-external
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: external
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  type: NodePort
  ipFamilyPolicy: PreferDualStack
  # Also while it catches up: it may lead other partitions already.
  publishNotReadyAddresses: true
  # Clients come to the broker's own node.
  externalTrafficPolicy: Local
  selector:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
    apps.kubernetes.io/pod-index: "2"
  ports:
    - {name: kafka, port: 9092, targetPort: "kafka", nodePort: 31395}
---
# Source: semel/templates/console.yaml
apiVersion: v1
kind: Service
metadata:
  name: semel-console
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: console
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: console
  ports:
    - {name: http, port: 9390, targetPort: console, appProtocol: http}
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
  ipFamilyPolicy: PreferDualStack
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
  ipFamilyPolicy: PreferDualStack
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
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: group-coordinator
  ports:
    - {name: grpc, port: 9193, targetPort: grpc, appProtocol: kubernetes.io/h2c}
    - {name: http, port: 9293, targetPort: http}
---
# Source: semel/templates/registry.yaml
apiVersion: v1
kind: Service
metadata:
  name: semel-registry
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: registry
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: registry
  ports:
    - {name: rest, port: 8081, targetPort: rest, appProtocol: http}
    - {name: http, port: 9294, targetPort: http}
---
# Source: semel/templates/console.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: semel-console
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: console
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      app.kubernetes.io/name: "semel"
      app.kubernetes.io/instance: "semel"
      app.kubernetes.io/component: console
  template:
    metadata:
      labels:
        app.kubernetes.io/name: "semel"
        app.kubernetes.io/instance: "semel"
        app.kubernetes.io/component: console
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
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
                  app.kubernetes.io/component: console
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "semel"
              app.kubernetes.io/instance: "semel"
              app.kubernetes.io/component: console
      terminationGracePeriodSeconds: 5
      containers:
        - name: console
          image: localhost/semel:0.2.0
          imagePullPolicy: IfNotPresent
          args:
            - console
            - --listen=[::]:9390
            - --allow-host=semel-console,semel-console.log,semel-console.log.svc,semel-console.log.svc.cluster.local
            - --login=none
            - --session-lifetime=8h
            - "--registry=http://semel-registry.log.svc:8081"
            - --registry-forward-login
          env:
            - name: SEMEL_SERVER
              value: semel:9190
            - {"name":"OTEL_EXPORTER_OTLP_CERTIFICATE","value":"/etc/collector/ca.crt"}
            - {"name":"OTEL_TRACES_SAMPLER","value":"always_off"}
          envFrom:
            - {"secretRef":{"name":"collector-token"}}
          ports:
            - {name: console, containerPort: 9390}
          livenessProbe:
            httpGet: {path: /livez, port: console, scheme: HTTP}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /livez, port: console, scheme: HTTP}
            timeoutSeconds: 5
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 50m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {"mountPath":"/etc/collector","name":"collector","readOnly":true}
      volumes:
        - {"configMap":{"name":"collector-ca"},"name":"collector"}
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
        checksum/config: 5f9fef780445849a1dd6d1097d7f5bf2162d918953f1bdfb6d52cb104f9d6455
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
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
            - {"name":"OTEL_EXPORTER_OTLP_CERTIFICATE","value":"/etc/collector/ca.crt"}
            - {"name":"OTEL_TRACES_SAMPLER","value":"always_off"}
          envFrom:
            - {"secretRef":{"name":"collector-token"}}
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
            - {"mountPath":"/etc/collector","name":"collector","readOnly":true}
      volumes:
        - name: config
          configMap:
            name: semel-transaction-coordinator
        # Spares reading whole logs when a container, not the pod, starts again.
        - name: checkpoints
          emptyDir: {}
        - {"configMap":{"name":"collector-ca"},"name":"collector"}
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
        checksum/config: ee1ec8a29b40e1caea67efacf579cd8b18f56faa990c9dce41945c54a8cecab7
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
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
            - {"name":"OTEL_EXPORTER_OTLP_CERTIFICATE","value":"/etc/collector/ca.crt"}
            - {"name":"OTEL_TRACES_SAMPLER","value":"always_off"}
          envFrom:
            - {"secretRef":{"name":"collector-token"}}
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
            - {"mountPath":"/etc/collector","name":"collector","readOnly":true}
      volumes:
        - name: config
          configMap:
            name: semel-group-coordinator
        # Spares reading whole logs when a container, not the pod, starts again.
        - name: checkpoints
          emptyDir: {}
        - {"configMap":{"name":"collector-ca"},"name":"collector"}
---
# Source: semel/templates/registry.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: semel-registry
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: registry
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
  annotations:
    semel/replicas: "2"
spec:
  replicas: 2
  strategy:
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  selector:
    matchLabels:
      app.kubernetes.io/name: "semel"
      app.kubernetes.io/instance: "semel"
      app.kubernetes.io/component: registry
  template:
    metadata:
      labels:
        app.kubernetes.io/name: "semel"
        app.kubernetes.io/instance: "semel"
        app.kubernetes.io/component: registry
      annotations:
        checksum/config: fe3bdb3680e4de5461925a2665be703fe4a737423ad8708b392bdaef0ae77d91
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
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
                  app.kubernetes.io/component: registry
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "semel"
              app.kubernetes.io/instance: "semel"
              app.kubernetes.io/component: registry
      terminationGracePeriodSeconds: 30
      containers:
        - name: registry
          image: localhost/semel-registry:0.2.0
          imagePullPolicy: IfNotPresent
          args: [--config, /etc/semel/registry.toml]
          env:
            - {"name":"OTEL_EXPORTER_OTLP_CERTIFICATE","value":"/etc/collector/ca.crt"}
            - {"name":"OTEL_TRACES_SAMPLER","value":"always_off"}
          envFrom:
            - {"secretRef":{"name":"collector-token"}}
            - configMapRef: {name: semel-lock-tls, optional: true}
            - configMapRef: {name: semel-lock-nodes, optional: true}
          ports:
            - {name: rest, containerPort: 8081}
            - {name: http, containerPort: 9294}
          lifecycle:
            # The Service stops sending new clients here first.
            preStop: {sleep: {seconds: 2}}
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
            - {"mountPath":"/etc/collector","name":"collector","readOnly":true}
      volumes:
        - name: config
          configMap:
            name: semel-registry
        - {"configMap":{"name":"collector-ca"},"name":"collector"}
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
            - {name: SEMEL_REGISTRY_URL, value: "http://semel-registry.log.svc:8081"}
            - {"name":"OTEL_EXPORTER_OTLP_CERTIFICATE","value":"/etc/collector/ca.crt"}
            - {"name":"OTEL_TRACES_SAMPLER","value":"always_off"}
          envFrom:
            - {"secretRef":{"name":"collector-token"}}
          volumeMounts:
            - {name: scratch, mountPath: /tmp}
            - {"mountPath":"/etc/collector","name":"collector","readOnly":true}
            - {"mountPath":"/exports","name":"exports"}
      volumes:
        - name: scratch
          emptyDir: {}
        - {"configMap":{"name":"collector-ca"},"name":"collector"}
        - {"name":"exports","persistentVolumeClaim":{"claimName":"exports"}}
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
        checksum/config: ed78d4a3783164da039403ae9e348b78af5d1743339085c028e7702c7a3f6a18
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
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
            - name: HOST_IP
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
            - name: SEMEL_KAFKA__ADVERTISED
              value: "$(HOST_IP):{31393+id}"
            - {"name":"OTEL_EXPORTER_OTLP_CERTIFICATE","value":"/etc/collector/ca.crt"}
            - {"name":"OTEL_TRACES_SAMPLER","value":"always_on"}
            - {"name":"NODE_NAME","valueFrom":{"fieldRef":{"fieldPath":"spec.nodeName"}}}
            - {"name":"OTEL_RESOURCE_ATTRIBUTES","value":"k8s.node.name=$(NODE_NAME),note={{ text }}"}
          envFrom:
            - {"secretRef":{"name":"collector-token"}}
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
            - {"mountPath":"/etc/collector","name":"collector","readOnly":true}
      volumes:
        - name: config
          configMap:
            name: semel-broker
        - {"configMap":{"name":"collector-ca"},"name":"collector"}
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
        checksum/config: a520562da103c62caa40ff42ec278f08d3052e25fcbdacd261d5896f40a468ac
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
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
            - {"name":"OTEL_EXPORTER_OTLP_CERTIFICATE","value":"/etc/collector/ca.crt"}
            - {"name":"OTEL_TRACES_SAMPLER","value":"always_off"}
          envFrom:
            - {"secretRef":{"name":"collector-token"}}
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
            - {"mountPath":"/etc/collector","name":"collector","readOnly":true}
      volumes:
        - name: config
          configMap:
            name: semel-controller
        - {"configMap":{"name":"collector-ca"},"name":"collector"}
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
