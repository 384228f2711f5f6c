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
  ingress:
    - ports: [{port: 9390}]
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
    - ports: [{port: 9094}]
    - ports: [{port: 9095}]
    - ports: [{port: 9190}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: semel
              app.kubernetes.io/name: semel
    - ports: [{port: 9290}]
    - ports: [{port: 9490}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: semel
              app.kubernetes.io/name: semel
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
# Source: semel/templates/acls.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: semel-acls
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: tool
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
data:
  principals.json: "[\"User:billing\",\"User:retired\"]"
  acls.json: |
    {
      "User:billing": [
        {
          "host": "*",
          "name": "orders",
          "operation": "read",
          "pattern_type": "literal",
          "permission": "allow",
          "resource_type": "topic"
        },
        {
          "host": "*",
          "name": "orders",
          "operation": "describe-configs",
          "pattern_type": "literal",
          "permission": "allow",
          "resource_type": "topic"
        },
        {
          "host": "*",
          "name": "billing-",
          "operation": "read",
          "pattern_type": "prefixed",
          "permission": "allow",
          "resource_type": "group"
        },
        {
          "host": "*",
          "name": "billing",
          "operation": "write",
          "pattern_type": "literal",
          "permission": "allow",
          "resource_type": "transactional_id"
        },
        {
          "host": "*",
          "operation": "describe",
          "permission": "allow",
          "resource_type": "cluster"
        },
        {
          "host": "10.2.0.0/16",
          "name": "*",
          "operation": "write",
          "pattern_type": "literal",
          "permission": "deny",
          "resource_type": "topic"
        }
      ],
      "User:retired": []
    }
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
  has-tls: "yes"
  has-nodes: "yes"
  has-acls: "yes"
  has-logins: "yes"
  has-listener-tls: "yes"
  broker.toml: |
    controllers = ["semel-controller-1.semel-controller.log.svc.cluster.local:9191", "semel-controller-2.semel-controller.log.svc.cluster.local:9191", "semel-controller-3.semel-controller.log.svc.cluster.local:9191"]
    log-dirs = ["/var/lib/semel/broker"]
    stop-patience-seconds = 120
    
    [grpc]
    listen = "0.0.0.0:9190"
    advertised = "semel-broker-{id}.semel-broker.log.svc.cluster.local:9190"
    
    [rest]
    listen = "0.0.0.0:9490"
    allowed-hosts = ["semel.log","semel.log.svc.cluster.local","hooks.example.com"]
    allowed-origins = ["https://app.example.com"]
    
    [settings]
    "authorizer.class.name" = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    "listener.name.external.sasl.enabled.mechanisms" = "OAUTHBEARER"
    "listener.name.external.semel.tls.dir" = "/etc/semel-listener-external"
    "listener.name.internal.sasl.enabled.mechanisms" = "SCRAM-SHA-512,PLAIN"
    "listener.name.mutual.ssl.client.auth" = "required"
    "listener.name.mutual.ssl.principal.mapping.rules" = "RULE:^CN=([^,]+).*$/$1/,DEFAULT"
    "listener.security.protocol.map" = "INTERNAL:SASL_SSL,EXTERNAL:SASL_SSL,MUTUAL:SSL"
    "listeners" = "INTERNAL://0.0.0.0:9092,EXTERNAL://0.0.0.0:9094,MUTUAL://0.0.0.0:9095"
    "min.insync.replicas" = "2"
    "sasl.oauthbearer.expected.audience" = "semel"
    "sasl.oauthbearer.expected.issuer" = "https://login.example.com"
    "sasl.oauthbearer.jwks.endpoint.url" = "https://login.example.com/jwks"
    "sasl.oauthbearer.sub.claim.name" = "client_id"
    "semel.acl.mode" = "enforce"
    "semel.mirror.credentials.dir" = "/etc/semel-mirror"
    "semel.node.authentication" = "required"
    "semel.node.principals" = "CN=semel"
    "semel.node.secret.file" = "/etc/semel-node/secret"
    "semel.oauthbearer.additional.issuers" = "login.example.com"
    "semel.oauthbearer.audience.claim.name" = "client_id"
    "semel.oauthbearer.jwks.ca.file" = "/etc/semel-oidc/ca.crt"
    "semel.oauthbearer.required.claims" = "token_use=access,scope=semel"
    "semel.schema.registry.url" = "https://semel-registry.log.svc:8081"
    "super.users" = "User:admin;User:CN=ops,O=Example"
    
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
  has-tls: "yes"
  has-nodes: "yes"
  has-acls: "yes"
  controller.toml: |
    # For whoever has no log and is not among [voters].
    join = ["semel-controller-1.semel-controller.log.svc.cluster.local:9191", "semel-controller-2.semel-controller.log.svc.cluster.local:9191", "semel-controller-3.semel-controller.log.svc.cluster.local:9191"]
    data = "/var/lib/semel/controller"
    num-partitions = 1
    
    [settings]
    "authorizer.class.name" = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    "semel.acl.mode" = "enforce"
    "semel.node.authentication" = "required"
    "semel.node.principals" = "CN=semel"
    "semel.node.secret.file" = "/etc/semel-node/secret"
    "super.users" = "User:admin;User:CN=ops,O=Example"
    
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
  has-tls: "yes"
  has-nodes: "yes"
  coordinator.toml: |
    controllers = ["semel-controller-1.semel-controller.log.svc.cluster.local:9191", "semel-controller-2.semel-controller.log.svc.cluster.local:9191", "semel-controller-3.semel-controller.log.svc.cluster.local:9191"]
    checkpoints = "/var/lib/semel"
    [settings]
    "semel.node.authentication" = "required"
    "semel.node.principals" = "CN=semel"
    "semel.node.secret.file" = "/etc/semel-node/secret"
    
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
  has-tls: "yes"
  has-nodes: "yes"
  coordinator.toml: |
    controllers = ["semel-controller-1.semel-controller.log.svc.cluster.local:9191", "semel-controller-2.semel-controller.log.svc.cluster.local:9191", "semel-controller-3.semel-controller.log.svc.cluster.local:9191"]
    checkpoints = "/var/lib/semel"
    [settings]
    "semel.node.authentication" = "required"
    "semel.node.principals" = "CN=semel"
    "semel.node.secret.file" = "/etc/semel-node/secret"
    
    [telemetry]
    log-filter = "info"
    log-format = "json"
---
# Source: semel/templates/locks.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: semel-lock-tls
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: lock
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
data:
  # No address, so the node ends with this text.
  SEMEL_HTTP__LISTEN: >-
    LOCKED: this cluster has TLS, and the chart's values have none. Restore the values; or, to turn this off, first apply tls.mode=prefer, then accept
---
# Source: semel/templates/locks.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: semel-lock-nodes
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: lock
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
data:
  # No address, so the node ends with this text.
  SEMEL_HTTP__LISTEN: >-
    LOCKED: this cluster has a node identity, and the chart's values have none. Restore the values; or, to turn this off, first apply nodes.authentication=log
---
# Source: semel/templates/locks.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: semel-lock-acls
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: lock
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
data:
  # No address, so the node ends with this text.
  SEMEL_HTTP__LISTEN: >-
    LOCKED: this cluster has ACLs, and the chart's values have none. Restore the values; or, to turn this off, first apply acls.mode=log
---
# Source: semel/templates/locks.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: semel-lock-logins
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: lock
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
data:
  # No address, so the node ends with this text.
  SEMEL_HTTP__LISTEN: >-
    LOCKED: this cluster has logins, and the chart's values have none. Restore the values; or, to turn this off, first apply users.required=false
---
# Source: semel/templates/locks.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: semel-lock-listener-tls
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: lock
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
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
  has-tls: "yes"
  has-nodes: "yes"
  registry.toml: |
    controllers = ["semel-controller-1.semel-controller.log.svc.cluster.local:9191", "semel-controller-2.semel-controller.log.svc.cluster.local:9191", "semel-controller-3.semel-controller.log.svc.cluster.local:9191"]
    topic = "_schemas"
    
    [rest]
    listen = "0.0.0.0:8081"
    
    [settings]
    "semel.node.authentication" = "required"
    "semel.node.principals" = "CN=semel"
    "semel.node.secret.file" = "/etc/semel-node/secret"
    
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
    - {name: "kafka-9094", port: 9094, targetPort: "kafka-9094"}
    - {name: "kafka-9095", port: 9095, targetPort: "kafka-9095"}
    - {name: grpc, port: 9190, targetPort: grpc, appProtocol: tls}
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
    - {name: "kafka-9094", port: 9094, targetPort: "kafka-9094"}
    - {name: "kafka-9095", port: 9095, targetPort: "kafka-9095"}
    - {name: grpc, port: 9190, targetPort: grpc, appProtocol: tls}
    - {name: rest, port: 9490, targetPort: rest}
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
  selector:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
  ports:
    - {name: kafka, port: 9092, targetPort: "kafka-9094", nodePort: 31192}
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
    - {name: kafka, port: 9092, targetPort: "kafka-9094", nodePort: 31193}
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
    - {name: kafka, port: 9092, targetPort: "kafka-9094", nodePort: 31194}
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
    - {name: kafka, port: 9092, targetPort: "kafka-9094", nodePort: 31195}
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
  selector:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: console
  ports:
    - {name: https, port: 9390, targetPort: console, appProtocol: https}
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
    - {name: grpc, port: 9191, targetPort: grpc, appProtocol: tls}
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
    - {name: grpc, port: 9192, targetPort: grpc, appProtocol: tls}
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
    - {name: grpc, port: 9193, targetPort: grpc, appProtocol: tls}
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
  selector:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: registry
  ports:
    - {name: rest, port: 8081, targetPort: rest, appProtocol: https}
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
            - --listen=0.0.0.0:9390
            - --allow-host=semel-console,semel-console.log,semel-console.log.svc,semel-console.log.svc.cluster.local
            - --login=scram,oidc
            - "--url=https://semel.example.com"
            - --session-lifetime=8h
            - "--registry=https://semel-registry.log.svc:8081"
            - --registry-forward-login
            - --https-dir=/etc/semel-https
            - "--oidc-issuer=https://login.example.com"
            - "--oidc-client-id=console"
            - "--oidc-scope=openid"
            - "--oidc-auth-param=audience=semel"
            - "--oidc-auth-param=prompt="
            - "--oidc-token-param=resource=urn:semel"
            - "--oidc-token=access"
            - "--oidc-client-auth=post"
            - --oidc-logout
            - --oidc-ca-file=/etc/semel-oidc/ca.crt
            - --oidc-client-secret-file=/etc/semel-oidc-client/secret
          env:
            - {name: SEMEL_TLS__DIR, value: /etc/semel-tls}
            - {name: SEMEL_TLS__SERVER_NAME, value: semel.log.svc}
            - name: SEMEL_SERVER
              value: semel:9190
          ports:
            - {name: console, containerPort: 9390}
          livenessProbe:
            httpGet: {path: /livez, port: console, scheme: HTTPS}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /livez, port: console, scheme: HTTPS}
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
            - {name: https, mountPath: /etc/semel-https, readOnly: true}
            - {name: oidc, mountPath: /etc/semel-oidc, readOnly: true}
            - {name: oidc-client, mountPath: /etc/semel-oidc-client, readOnly: true}
            - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
      volumes:
        - {name: https, secret: {"defaultMode":288,"secretName":"console-certificate"}}
        - {name: oidc, secret: {"defaultMode":288,"items":[{"key":"ca.crt","path":"ca.crt"}],"secretName":"login-ca"}}
        - {name: oidc-client, secret: {"defaultMode":288,"secretName":"console-client"}}
        - {name: tls, secret: {"defaultMode":288,"items":[{"key":"ca.crt","path":"ca.crt"}],"secretName":"certificate"}}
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
        checksum/config: 83ad10527c43aba6f2eedad1e1effa779810a0a061113ec3220d7329583ce0c5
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
            - {name: SEMEL_TLS__DIR, value: /etc/semel-tls}
            - {name: SEMEL_TLS__SERVER_NAME, value: semel.log.svc}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: SEMEL_GRPC__ADVERTISED
              value: $(POD_IP):9192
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
            - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
            - {name: node, mountPath: /etc/semel-node, readOnly: true}
            - {name: config, mountPath: /etc/semel, readOnly: true}
            - {name: checkpoints, mountPath: /var/lib/semel}
      volumes:
        - {name: tls, secret: {secretName: "certificate", defaultMode: 0440}}
        - {name: node, secret: {secretName: "node", defaultMode: 0440}}
        - name: config
          configMap:
            name: semel-transaction-coordinator
            items:
              - {key: coordinator.toml, path: coordinator.toml}
              - {key: has-tls, path: has-tls}
              - {key: has-nodes, path: has-nodes}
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
        checksum/config: 83ad10527c43aba6f2eedad1e1effa779810a0a061113ec3220d7329583ce0c5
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
            - {name: SEMEL_TLS__DIR, value: /etc/semel-tls}
            - {name: SEMEL_TLS__SERVER_NAME, value: semel.log.svc}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: SEMEL_GRPC__ADVERTISED
              value: $(POD_IP):9193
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
            - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
            - {name: node, mountPath: /etc/semel-node, readOnly: true}
            - {name: config, mountPath: /etc/semel, readOnly: true}
            - {name: checkpoints, mountPath: /var/lib/semel}
      volumes:
        - {name: tls, secret: {secretName: "certificate", defaultMode: 0440}}
        - {name: node, secret: {secretName: "node", defaultMode: 0440}}
        - name: config
          configMap:
            name: semel-group-coordinator
            items:
              - {key: coordinator.toml, path: coordinator.toml}
              - {key: has-tls, path: has-tls}
              - {key: has-nodes, path: has-nodes}
        # Spares reading whole logs when a container, not the pod, starts again.
        - name: checkpoints
          emptyDir: {}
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
        checksum/config: f42ad8a1710c6b0fd08fb9787c548a6ea98e01b7aa5d4093e62d452e756c6f57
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
            - {name: SEMEL_TLS__DIR, value: /etc/semel-tls}
            - {name: SEMEL_TLS__SERVER_NAME, value: semel.log.svc}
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
            - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
            - {name: node, mountPath: /etc/semel-node, readOnly: true}
            - {name: config, mountPath: /etc/semel, readOnly: true}
      volumes:
        - {name: tls, secret: {secretName: "certificate", defaultMode: 0440}}
        - {name: node, secret: {secretName: "node", defaultMode: 0440}}
        - name: config
          configMap:
            name: semel-registry
            items:
              - {key: registry.toml, path: registry.toml}
              - {key: has-tls, path: has-tls}
              - {key: has-nodes, path: has-nodes}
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
            - {name: SEMEL_TLS__DIR, value: /etc/semel-tls}
            - {name: SEMEL_TLS__SERVER_NAME, value: semel.log.svc}
            - {name: SEMEL_NODE_SECRET_FILE, value: /etc/semel-node/secret}
            - name: SEMEL_SERVER
              value: semel:9190
            - {name: SEMEL_REGISTRY_URL, value: "https://semel-registry.log.svc:8081"}
          volumeMounts:
            - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
            - {name: node, mountPath: /etc/semel-node, readOnly: true}
            - {name: scratch, mountPath: /tmp}
      volumes:
        - {name: tls, secret: {secretName: "certificate", defaultMode: 0440}}
        - {name: node, secret: {secretName: "node", defaultMode: 0440}}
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
        checksum/config: 5cad95c52fa6f29599a8bfd24b426be55123157eef71e9f1ebef5a163f38704a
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
      containers:
        - name: broker
          image: localhost/semel-broker:0.2.0
          imagePullPolicy: IfNotPresent
          args: [--config, /etc/semel/broker.toml]
          env:
            - {name: SEMEL_TLS__DIR, value: /etc/semel-tls}
            - {name: SEMEL_TLS__SERVER_NAME, value: semel.log.svc}
            - name: SEMEL_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            # Empty is no rack.
            - name: SEMEL_RACK
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: HOST_IP
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
            - name: SEMEL_SETTINGS__ADVERTISED_LISTENERS
              value: "INTERNAL://semel-broker-{id}.semel-broker.log.svc.cluster.local:9092,EXTERNAL://$(HOST_IP):{31193+id},MUTUAL://semel-broker-{id}.semel-broker.log.svc.cluster.local:9095"
          ports:
            - {name: "kafka", containerPort: 9092}
            - {name: "kafka-9094", containerPort: 9094}
            - {name: "kafka-9095", containerPort: 9095}
            - {name: grpc, containerPort: 9190}
            - {name: http, containerPort: 9290}
            - {name: rest, containerPort: 9490}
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
            - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
            - {name: node, mountPath: /etc/semel-node, readOnly: true}
            - {name: listener-external, mountPath: /etc/semel-listener-external, readOnly: true}
            - {name: mirror, mountPath: /etc/semel-mirror, readOnly: true}
            - {name: oidc, mountPath: /etc/semel-oidc, readOnly: true}
            - {name: config, mountPath: /etc/semel, readOnly: true}
            - {name: data, mountPath: /var/lib/semel}
      volumes:
        - {name: tls, secret: {secretName: "certificate", defaultMode: 0440}}
        - {name: node, secret: {secretName: "node", defaultMode: 0440}}
        - {name: listener-external, secret: {secretName: "public", defaultMode: 0440}}
        - {name: mirror, secret: {secretName: "old-kafka", defaultMode: 0440}}
        - {name: oidc, secret: {secretName: "login-ca", defaultMode: 0440}}
        - name: config
          configMap:
            name: semel-broker
            items:
              - {key: broker.toml, path: broker.toml}
              - {key: has-tls, path: has-tls}
              - {key: has-nodes, path: has-nodes}
              - {key: has-acls, path: has-acls}
              - {key: has-logins, path: has-logins}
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
        checksum/config: b731b15a41c26cd1b0c053d08a6297082a81203981a7dd30abb17630469a595c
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
      containers:
        - name: controller
          image: localhost/semel-controller:0.2.0
          imagePullPolicy: IfNotPresent
          args: [--config, /etc/semel/controller.toml]
          env:
            - {name: SEMEL_TLS__DIR, value: /etc/semel-tls}
            - {name: SEMEL_TLS__SERVER_NAME, value: semel.log.svc}
            - name: SEMEL_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: SEMEL_GRPC__ADVERTISED
              value: $(POD_NAME).semel-controller.log.svc.cluster.local:9191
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
            - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
            - {name: node, mountPath: /etc/semel-node, readOnly: true}
            - {name: config, mountPath: /etc/semel, readOnly: true}
            - {name: data, mountPath: /var/lib/semel}
      volumes:
        - {name: tls, secret: {secretName: "certificate", defaultMode: 0440}}
        - {name: node, secret: {secretName: "node", defaultMode: 0440}}
        - name: config
          configMap:
            name: semel-controller
            items:
              - {key: controller.toml, path: controller.toml}
              - {key: has-tls, path: has-tls}
              - {key: has-nodes, path: has-nodes}
              - {key: has-acls, path: has-acls}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  # The claims exist already, see above. One that is deleted with its pod, because its disk has died, is made again by this.
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 2Gi}}
---
# Source: semel/templates/acls.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: semel-acls-applied
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: tool
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
  annotations:
    helm.sh/hook: post-install,post-upgrade
    # After the job, and only if that has succeeded.
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation
data:
  principals.json: "[\"User:billing\",\"User:retired\"]"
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
        - {name: SEMEL_TLS__DIR, value: /etc/semel-tls}
        - {name: SEMEL_TLS__SERVER_NAME, value: semel.log.svc}
        - {name: SEMEL_NODE_SECRET_FILE, value: /etc/semel-node/secret}
        - name: SEMEL_SERVER
          value: semel:9190
      volumeMounts:
        - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
        - {name: node, mountPath: /etc/semel-node, readOnly: true}
        - {name: books, mountPath: /tmp}
  volumes:
    - {name: tls, secret: {secretName: "certificate", defaultMode: 0440}}
    - {name: node, secret: {secretName: "node", defaultMode: 0440}}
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
            - {name: SEMEL_TLS__DIR, value: /etc/semel-tls}
            - {name: SEMEL_TLS__SERVER_NAME, value: semel.log.svc}
            - {name: SEMEL_NODE_SECRET_FILE, value: /etc/semel-node/secret}
            - name: SEMEL_SERVER
              value: semel:9190
          volumeMounts:
            - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
            - {name: node, mountPath: /etc/semel-node, readOnly: true}
            - {name: scratch, mountPath: /tmp}
      volumes:
        - {name: tls, secret: {secretName: "certificate", defaultMode: 0440}}
        - {name: node, secret: {secretName: "node", defaultMode: 0440}}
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
      initContainers:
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
            - {name: SEMEL_TLS__DIR, value: /etc/semel-tls}
            - {name: SEMEL_TLS__SERVER_NAME, value: semel.log.svc}
            - {name: SEMEL_NODE_SECRET_FILE, value: /etc/semel-node/secret}
            - name: SEMEL_SERVER
              value: semel:9190
          volumeMounts:
            - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
            - {name: node, mountPath: /etc/semel-node, readOnly: true}
            - {name: scratch, mountPath: /tmp}
      containers:
        - name: users
          args: [user, apply, --yes, /etc/semel]
          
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
            - {name: SEMEL_TLS__DIR, value: /etc/semel-tls}
            - {name: SEMEL_TLS__SERVER_NAME, value: semel.log.svc}
            - {name: SEMEL_NODE_SECRET_FILE, value: /etc/semel-node/secret}
            - name: SEMEL_SERVER
              value: semel:9190
          volumeMounts:
            - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
            - {name: node, mountPath: /etc/semel-node, readOnly: true}
            - {name: users, mountPath: /etc/semel, readOnly: true}
        - name: acls
          args: [acl, apply, --yes, /etc/semel/acls.json]
          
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
            - {name: SEMEL_TLS__DIR, value: /etc/semel-tls}
            - {name: SEMEL_TLS__SERVER_NAME, value: semel.log.svc}
            - {name: SEMEL_NODE_SECRET_FILE, value: /etc/semel-node/secret}
            - name: SEMEL_SERVER
              value: semel:9190
          volumeMounts:
            - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
            - {name: node, mountPath: /etc/semel-node, readOnly: true}
            - {name: acls, mountPath: /etc/semel, readOnly: true}
      volumes:
        - {name: tls, secret: {secretName: "certificate", defaultMode: 0440}}
        - {name: node, secret: {secretName: "node", defaultMode: 0440}}
        - name: scratch
          emptyDir: {}
        - name: users
          secret: {secretName: "users", defaultMode: 0440}
        - name: acls
          configMap: {name: semel-acls}
