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
# Source: semel/templates/objectstore.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: "semel-store"
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
  annotations:
    eks.amazonaws.com/role-arn: arn:aws:iam::111122223333:role/semel
automountServiceAccountToken: false
---
# Source: semel/templates/volumes.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: semel-volumes
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: tool
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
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
data:
  has-tls: "yes"
  has-logins: "yes"
  has-listener-tls: "yes"
  broker.toml: |
    controllers = ["semel-controller-1.semel-controller.log.svc.cluster.local:9191", "semel-controller-2.semel-controller.log.svc.cluster.local:9191", "semel-controller-3.semel-controller.log.svc.cluster.local:9191", "semel-controller-4.semel-controller.log.svc.cluster.local:9191", "semel-controller-5.semel-controller.log.svc.cluster.local:9191"]
    log-dirs = ["/var/lib/semel/broker"]
    stop-patience-seconds = 120
    
    [kafka]
    listen = "0.0.0.0:9092"
    advertised = "semel-broker-{id}.semel-broker.log.svc.cluster.local:9092"
    
    [grpc]
    listen = "0.0.0.0:9190"
    advertised = "semel-broker-{id}.semel-broker.log.svc.cluster.local:9190"
    
    [settings]
    "auto.create.topics.enable" = "false"
    "log.retention.ms" = "2592000000"
    "min.insync.replicas" = "2"
    "sasl.enabled.mechanisms" = "SCRAM-SHA-512,SCRAM-SHA-256"
    "semel.auto.reassign.balance" = "false"
    "semel.backup.interval.ms" = "1m"
    "semel.backup.retention.ms" = "30d"
    "semel.object.store.authentication" = "workload-identity"
    "semel.object.store.ca.file" = "/etc/semel-store-ca/ca.crt"
    "semel.object.store.region" = "eu-west-1"
    "semel.object.store.url" = "s3://example-semel/production"
    "semel.schema.registry.ca.file" = "/etc/semel-schemas-ca/ca.crt"
    "semel.schema.registry.password.file" = "/etc/semel-schemas-login/password"
    "semel.schema.registry.url" = "https://schemas.example.com"
    "semel.schema.registry.username" = "semel"
    "semel.tiered.cache.bytes" = "10GiB"
    
    [telemetry]
    log-filter = "info,semel_partition=debug"
    log-format = "json"
    otlp-endpoint = "http://collector:4317"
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
    semel/founders: "0"
data:
  has-tls: "yes"
  controller.toml: |
    # For whoever has no log and is not among [voters].
    join = ["semel-controller-1.semel-controller.log.svc.cluster.local:9191", "semel-controller-2.semel-controller.log.svc.cluster.local:9191", "semel-controller-3.semel-controller.log.svc.cluster.local:9191", "semel-controller-4.semel-controller.log.svc.cluster.local:9191", "semel-controller-5.semel-controller.log.svc.cluster.local:9191"]
    data = "/var/lib/semel/controller"
    num-partitions = 1
    default-replication-factor = 3
    
    [telemetry]
    log-filter = "info,semel_partition=debug"
    log-format = "json"
    otlp-endpoint = "http://collector:4317"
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
  coordinator.toml: |
    controllers = ["semel-controller-1.semel-controller.log.svc.cluster.local:9191", "semel-controller-2.semel-controller.log.svc.cluster.local:9191", "semel-controller-3.semel-controller.log.svc.cluster.local:9191", "semel-controller-4.semel-controller.log.svc.cluster.local:9191", "semel-controller-5.semel-controller.log.svc.cluster.local:9191"]
    checkpoints = "/var/lib/semel"
    [settings]
    
    [telemetry]
    log-filter = "info,semel_partition=debug"
    log-format = "json"
    otlp-endpoint = "http://collector:4317"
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
  coordinator.toml: |
    controllers = ["semel-controller-1.semel-controller.log.svc.cluster.local:9191", "semel-controller-2.semel-controller.log.svc.cluster.local:9191", "semel-controller-3.semel-controller.log.svc.cluster.local:9191", "semel-controller-4.semel-controller.log.svc.cluster.local:9191", "semel-controller-5.semel-controller.log.svc.cluster.local:9191"]
    checkpoints = "/var/lib/semel"
    [settings]
    "offsets.retention.minutes" = "20160"
    
    [telemetry]
    log-filter = "info,semel_partition=debug"
    log-format = "json"
    otlp-endpoint = "http://collector:4317"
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
    argocd.argoproj.io/sync-options: Prune=false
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
  name: semel-lock-logins
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: lock
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
  annotations:
    argocd.argoproj.io/sync-options: Prune=false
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
# Source: semel/templates/monitoring.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: semel-dashboards
  labels:
    app.kubernetes.io/component: monitoring
    app.kubernetes.io/instance: semel
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: semel
    app.kubernetes.io/version: 0.2.0
    grafana_dashboard: "1"
    helm.sh/chart: semel-0.2.0
data:
  cluster.json: "{\"links\":[{\"asDropdown\":true,\"keepTime\":true,\"tags\":[\"semel\"],\"title\":\"Semel\",\"type\":\"dashboards\"}],\"panels\":[{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Partitions with fewer replicas in sync than min.insync.replicas: acks=all is refused.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"thresholds\":{\"mode\":\"absolute\",\"steps\":[{\"color\":\"green\",\"value\":null},{\"color\":\"red\",\"value\":1}]},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":4,\"w\":4,\"x\":0,\"y\":0},\"id\":1,\"targets\":[{\"expr\":\"sum(semel_partitions_under_min_isr{namespace=~\\\"$namespace\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Under min ISR\",\"type\":\"stat\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Partitions with a replica that is out of sync. Not zero while a broker restarts.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"thresholds\":{\"mode\":\"absolute\",\"steps\":[{\"color\":\"green\",\"value\":null},{\"color\":\"red\",\"value\":1}]},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":4,\"w\":4,\"x\":4,\"y\":0},\"id\":2,\"targets\":[{\"expr\":\"sum(semel_partitions_under_replicated{namespace=~\\\"$namespace\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Under-replicated\",\"type\":\"stat\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Partitions that have a leader.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"thresholds\":{\"mode\":\"absolute\",\"steps\":[{\"color\":\"green\",\"value\":null}]},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":4,\"w\":4,\"x\":8,\"y\":0},\"id\":3,\"targets\":[{\"expr\":\"sum(semel_partitions_led{namespace=~\\\"$namespace\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Partitions\",\"type\":\"stat\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Should always be 1.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"thresholds\":{\"mode\":\"absolute\",\"steps\":[{\"color\":\"green\",\"value\":null}]},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":4,\"w\":4,\"x\":12,\"y\":0},\"id\":4,\"targets\":[{\"expr\":\"sum(semel_controller_is_leader{namespace=~\\\"$namespace\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Active controllers\",\"type\":\"stat\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Their replicas are offline until the disk is replaced.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"thresholds\":{\"mode\":\"absolute\",\"steps\":[{\"color\":\"green\",\"value\":null},{\"color\":\"red\",\"value\":1}]},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":4,\"w\":4,\"x\":16,\"y\":0},\"id\":5,\"targets\":[{\"expr\":\"sum(semel_log_directories_failed{namespace=~\\\"$namespace\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Failed log directories\",\"type\":\"stat\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Free space in the fullest log directory.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"thresholds\":{\"mode\":\"absolute\",\"steps\":[{\"color\":\"green\",\"value\":null}]},\"unit\":\"percentunit\"},\"overrides\":[]},\"gridPos\":{\"h\":4,\"w\":4,\"x\":20,\"y\":0},\"id\":6,\"targets\":[{\"expr\":\"min(semel_log_directory_usable_bytes{namespace=~\\\"$namespace\\\"} / semel_log_directory_total_bytes{namespace=~\\\"$namespace\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Least disk space left\",\"type\":\"stat\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Bytes appended by producers, by broker.\",\"fieldConfig\":{\"defaults\":{\"custom\":{\"fillOpacity\":30,\"stacking\":{\"mode\":\"normal\"}},\"unit\":\"Bps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":0,\"y\":4},\"id\":7,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum by (instance) (rate(semel_log_append_bytes_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{instance}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Written\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Bytes of all responses, by broker.\",\"fieldConfig\":{\"defaults\":{\"custom\":{\"fillOpacity\":30,\"stacking\":{\"mode\":\"normal\"}},\"unit\":\"Bps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":8,\"y\":4},\"id\":8,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum by (instance) (rate(semel_kafka_sent_bytes_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{instance}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Sent to Kafka clients\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"By kind.\",\"fieldConfig\":{\"defaults\":{\"custom\":{\"fillOpacity\":30,\"stacking\":{\"mode\":\"normal\"}},\"unit\":\"reqps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":16,\"y\":4},\"id\":9,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum by (api) (rate(semel_kafka_requests_total{namespace=~\\\"$namespace\\\"}[$__rate_interval])) \\u003e 0\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{api}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Kafka requests\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"With acks=all this includes replication and, unless the topic says otherwise, the sync to disk.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"s\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":0,\"y\":12},\"id\":10,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"histogram_quantile(0.5, sum by (le, api) (rate(semel_kafka_request_seconds_bucket{namespace=~\\\"$namespace\\\",api=\\\"Produce\\\"}[$__rate_interval])))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"p50\",\"range\":true,\"refId\":\"A\"},{\"expr\":\"histogram_quantile(0.99, sum by (le, api) (rate(semel_kafka_request_seconds_bucket{namespace=~\\\"$namespace\\\",api=\\\"Produce\\\"}[$__rate_interval])))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"p99\",\"range\":true,\"refId\":\"B\"}],\"title\":\"Produce latency\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Waiting writes share one sync. Its duration limits acks=all performance.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"s\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":8,\"y\":12},\"id\":11,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"histogram_quantile(0.99, sum by (le, instance) (rate(semel_log_fsync_seconds_bucket{namespace=~\\\"$namespace\\\"}[$__rate_interval])))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{instance}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Sync to disk, p99\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"The first error of each response. Some are normal, as during a rebalance.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"reqps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":16,\"y\":12},\"id\":12,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum by (api, error) (rate(semel_kafka_errors_total{namespace=~\\\"$namespace\\\"}[$__rate_interval])) \\u003e 0\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{api}} {{error}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Errors to Kafka clients\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"By method and outcome. A stream counts when it ends.\",\"fieldConfig\":{\"defaults\":{\"custom\":{\"fillOpacity\":30,\"stacking\":{\"mode\":\"normal\"}},\"unit\":\"reqps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":0,\"y\":20},\"id\":13,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum by (method, code) (rate(semel_grpc_requests_total{namespace=~\\\"$namespace\\\",method=~\\\"semel.(queue.|jobs.)?v1.*\\\"}[$__rate_interval])) \\u003e 0\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{method}} {{code}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"gRPC requests of clients\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Bytes that followers got from leaders, by follower.\",\"fieldConfig\":{\"defaults\":{\"custom\":{\"fillOpacity\":30,\"stacking\":{\"mode\":\"normal\"}},\"unit\":\"Bps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":8,\"y\":20},\"id\":14,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum by (instance) (rate(semel_replication_bytes_in_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{instance}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Copied between brokers\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Frequent shrinks mean that a broker or disk is too slow.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"cps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":16,\"y\":20},\"id\":15,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum(rate(semel_isr_shrinks_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"dropped\",\"range\":true,\"refId\":\"A\"},{\"expr\":\"sum(rate(semel_isr_expands_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"taken in\",\"range\":true,\"refId\":\"B\"}],\"title\":\"ISR shrinks and expansions\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Resident memory by process. The page cache is not included.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"bytes\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":0,\"y\":28},\"id\":16,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"process_resident_memory_bytes{namespace=~\\\"$namespace\\\"}\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{instance}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Memory\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Cores in use by process.\",\"fieldConfig\":{\"defaults\":{\"custom\":{\"fillOpacity\":30,\"stacking\":{\"mode\":\"normal\"}},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":8,\"y\":28},\"id\":17,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"rate(process_cpu_seconds_total{namespace=~\\\"$namespace\\\"}[$__rate_interval])\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{instance}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"CPU\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"As a share of the open file limit. At 100 % connections and new segments fail.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"percentunit\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":16,\"y\":28},\"id\":18,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"process_open_fds{namespace=~\\\"$namespace\\\"} / process_max_fds{namespace=~\\\"$namespace\\\"}\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{instance}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Open files\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Open connections by broker.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":0,\"y\":36},\"id\":19,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"semel_kafka_connections{namespace=~\\\"$namespace\\\"}\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{instance}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Kafka connections\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Above 100 ms elections become likely.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"s\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":8,\"y\":36},\"id\":20,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"histogram_quantile(0.99, sum by (le, instance) (rate(semel_controller_log_sync_seconds_bucket{namespace=~\\\"$namespace\\\"}[$__rate_interval])))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{instance}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Controllers: sync of the metadata log, p99\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Leaders should change when controllers restart, and only then.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"cps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":16,\"y\":36},\"id\":21,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"max(rate(semel_controller_changes_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"changes\",\"range\":true,\"refId\":\"A\"},{\"expr\":\"max(rate(semel_controller_leader_changes_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"leader changes\",\"range\":true,\"refId\":\"B\"}],\"title\":\"Metadata changes, and changes of the leading controller\",\"type\":\"timeseries\"}],\"refresh\":\"10s\",\"schemaVersion\":39,\"tags\":[\"semel\"],\"templating\":{\"list\":[{\"label\":\"Data source\",\"name\":\"datasource\",\"query\":\"prometheus\",\"type\":\"datasource\"},{\"allValue\":\".*\",\"current\":{\"text\":\"All\",\"value\":\"$__all\"},\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"includeAll\":true,\"label\":\"Namespace\",\"name\":\"namespace\",\"query\":{\"query\":\"label_values(semel_metadata_index, namespace)\",\"refId\":\"namespace\"},\"refresh\":2,\"type\":\"query\"}]},\"time\":{\"from\":\"now-1h\",\"to\":\"now\"},\"title\":\"Semel: cluster\",\"uid\":\"semel-cluster\"}"
  coordinators.json: "{\"links\":[{\"asDropdown\":true,\"keepTime\":true,\"tags\":[\"semel\"],\"title\":\"Semel\",\"type\":\"dashboards\"}],\"panels\":[{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"By coordinator. Should be even, with a total of 50 of each kind.\",\"fieldConfig\":{\"defaults\":{\"custom\":{\"fillOpacity\":30,\"stacking\":{\"mode\":\"normal\"}},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":0},\"id\":1,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum by (coordinator, instance) (semel_coordinator_shards{namespace=~\\\"$namespace\\\",phase=~\\\"active|draining\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{coordinator}} {{instance}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Shards served\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Followed: kept warm by the next owner. Loading: their requests wait.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":0},\"id\":2,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum by (coordinator, phase) (semel_coordinator_shards{namespace=~\\\"$namespace\\\",phase=~\\\"following|loading|draining\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{coordinator}} {{phase}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Shards on the move\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"How long clients of a moved shard wait.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"s\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":0,\"y\":8},\"id\":3,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"histogram_quantile(0.99, sum by (le, coordinator) (rate(semel_coordinator_load_seconds_bucket{namespace=~\\\"$namespace\\\"}[$__rate_interval])))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{coordinator}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Shard takeover time, p99\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Until they are replicated.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"s\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":8,\"y\":8},\"id\":4,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"histogram_quantile(0.99, sum by (le, coordinator) (rate(semel_coordinator_append_seconds_bucket{namespace=~\\\"$namespace\\\"}[$__rate_interval])))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{coordinator}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Appends to shards' logs, p99\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"turn: for their shard; log: for replication; wake: for another request, as a group's members do.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":16,\"y\":8},\"id\":5,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum by (coordinator, for) (semel_coordinator_requests_waiting{namespace=~\\\"$namespace\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{coordinator}} {{for}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Waiting requests\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"The shard had moved, was loading, or was busy; brokers retry.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"reqps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":16},\"id\":6,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum by (coordinator) (rate(semel_coordinator_requests_refused_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{coordinator}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Rejected requests\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"They are retried without creating duplicates.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"cps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":16},\"id\":7,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum by (coordinator) (rate(semel_coordinator_appends_failed_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{coordinator}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Appends that failed or were in doubt\",\"type\":\"timeseries\"}],\"refresh\":\"10s\",\"schemaVersion\":39,\"tags\":[\"semel\"],\"templating\":{\"list\":[{\"label\":\"Data source\",\"name\":\"datasource\",\"query\":\"prometheus\",\"type\":\"datasource\"},{\"allValue\":\".*\",\"current\":{\"text\":\"All\",\"value\":\"$__all\"},\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"includeAll\":true,\"label\":\"Namespace\",\"name\":\"namespace\",\"query\":{\"query\":\"label_values(semel_metadata_index, namespace)\",\"refId\":\"namespace\"},\"refresh\":2,\"type\":\"query\"}]},\"time\":{\"from\":\"now-1h\",\"to\":\"now\"},\"title\":\"Semel: coordinators and shards\",\"uid\":\"semel-coordinators\"}"
  groups.json: "{\"links\":[{\"asDropdown\":true,\"keepTime\":true,\"tags\":[\"semel\"],\"title\":\"Semel\",\"type\":\"dashboards\"}],\"panels\":[{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Records between what a group has committed and the high watermark, over its partitions; give or take what is written between two scrapes.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":0},\"id\":1,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"topk(20, sum by (group) (clamp_min(max by (topic, partition) (semel_partition_high_watermark{namespace=~\\\"$namespace\\\"}) - on (topic, partition) group_right () max by (group, topic, partition) (semel_group_committed_offset{namespace=~\\\"$namespace\\\"}), 0)))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{group}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Lag by group\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"If only one partition lags, its consumer hangs, or its key is hot.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":0},\"id\":2,\"options\":{\"sortBy\":[{\"desc\":true,\"displayName\":\"Value\"}]},\"targets\":[{\"expr\":\"topk(50, clamp_min(max by (topic, partition) (semel_partition_high_watermark{namespace=~\\\"$namespace\\\"}) - on (topic, partition) group_right () max by (group, topic, partition) (semel_group_committed_offset{namespace=~\\\"$namespace\\\"}), 0))\",\"format\":\"table\",\"instant\":true,\"legendFormat\":\"\",\"range\":false,\"refId\":\"A\"}],\"title\":\"Partitions with the most lag\",\"transformations\":[{\"id\":\"organize\",\"options\":{\"excludeByName\":{\"Time\":true}}}],\"type\":\"table\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"By protocol and state.\",\"fieldConfig\":{\"defaults\":{\"custom\":{\"fillOpacity\":30,\"stacking\":{\"mode\":\"normal\"}},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":0,\"y\":8},\"id\":3,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum by (type, state) (semel_groups{namespace=~\\\"$namespace\\\"}) \\u003e 0\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{type}} {{state}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Groups\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Frequent rebalances mean that members time out or keep restarting.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"cps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":8,\"y\":8},\"id\":4,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum(rate(semel_group_rebalances_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"rebalances\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Rebalances\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"One for each partition of a commit.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"cps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":16,\"y\":8},\"id\":5,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum(rate(semel_group_offset_commits_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"offsets\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Offsets committed\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Each shard lists its first 2,000 committed offsets; lag of the others is not in these panels.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"thresholds\":{\"mode\":\"absolute\",\"steps\":[{\"color\":\"green\",\"value\":null},{\"color\":\"red\",\"value\":1}]},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":4,\"w\":4,\"x\":0,\"y\":16},\"id\":6,\"targets\":[{\"expr\":\"sum(semel_group_committed_offsets_left_out{namespace=~\\\"$namespace\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Offsets not shown\",\"type\":\"stat\"}],\"refresh\":\"10s\",\"schemaVersion\":39,\"tags\":[\"semel\"],\"templating\":{\"list\":[{\"label\":\"Data source\",\"name\":\"datasource\",\"query\":\"prometheus\",\"type\":\"datasource\"},{\"allValue\":\".*\",\"current\":{\"text\":\"All\",\"value\":\"$__all\"},\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"includeAll\":true,\"label\":\"Namespace\",\"name\":\"namespace\",\"query\":{\"query\":\"label_values(semel_metadata_index, namespace)\",\"refId\":\"namespace\"},\"refresh\":2,\"type\":\"query\"}]},\"time\":{\"from\":\"now-1h\",\"to\":\"now\"},\"title\":\"Semel: groups and lag\",\"uid\":\"semel-groups\"}"
  mirrors.json: "{\"links\":[{\"asDropdown\":true,\"keepTime\":true,\"tags\":[\"semel\"],\"title\":\"Semel\",\"type\":\"dashboards\"}],\"panels\":[{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Offsets that have yet to be copied: from the source before the cutover, and to it while copying back.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":0,\"y\":0},\"id\":1,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum by (mirror) (semel_broker_mirror_lag_offsets{namespace=~\\\"$namespace\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{mirror}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Lag\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Offsets that are copied, and have yet to be compared. A cutover waits for them.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":8,\"y\":0},\"id\":2,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum by (mirror) (semel_broker_mirror_uncompared_offsets{namespace=~\\\"$namespace\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{mirror}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Not yet compared\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Bytes that each broker copies, for all mirrors.\",\"fieldConfig\":{\"defaults\":{\"custom\":{\"fillOpacity\":30,\"stacking\":{\"mode\":\"normal\"}},\"unit\":\"Bps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":16,\"y\":0},\"id\":3,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"rate(semel_broker_mirror_copied_bytes_total{namespace=~\\\"$namespace\\\"}[$__rate_interval])\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{instance}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Copied\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Topics are writable here in the phases promoted and copying-back.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":0,\"y\":8},\"id\":4,\"options\":{\"sortBy\":[{\"desc\":true,\"displayName\":\"Value\"}]},\"targets\":[{\"expr\":\"max by (mirror, phase) (semel_broker_mirror_phase{namespace=~\\\"$namespace\\\"}) \\u003e 0\",\"format\":\"table\",\"instant\":true,\"legendFormat\":\"\",\"range\":false,\"refId\":\"A\"}],\"title\":\"Phases\",\"transformations\":[{\"id\":\"organize\",\"options\":{\"excludeByName\":{\"Time\":true}}}],\"type\":\"table\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"For the reasons: semel mirror describe.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":8,\"y\":8},\"id\":5,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum by (mirror) (semel_broker_mirror_failing_partitions{namespace=~\\\"$namespace\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{mirror}}: failing partitions\",\"range\":true,\"refId\":\"A\"},{\"expr\":\"max by (mirror) (semel_broker_mirror_stopped_topics{namespace=~\\\"$namespace\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{mirror}}: stopped topics\",\"range\":true,\"refId\":\"B\"},{\"expr\":\"max by (mirror) (semel_broker_mirror_trouble{namespace=~\\\"$namespace\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{mirror}}: lasting error\",\"range\":true,\"refId\":\"C\"},{\"expr\":\"max by (mirror) (semel_broker_mirror_alarm{namespace=~\\\"$namespace\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{mirror}}: source written after the cutover\",\"range\":true,\"refId\":\"D\"}],\"title\":\"Problems\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Offsets that were deleted before they could be copied.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"cps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":16,\"y\":8},\"id\":6,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum(rate(semel_broker_mirror_skipped_offsets_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"offsets\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Skipped\",\"type\":\"timeseries\"}],\"refresh\":\"10s\",\"schemaVersion\":39,\"tags\":[\"semel\"],\"templating\":{\"list\":[{\"label\":\"Data source\",\"name\":\"datasource\",\"query\":\"prometheus\",\"type\":\"datasource\"},{\"allValue\":\".*\",\"current\":{\"text\":\"All\",\"value\":\"$__all\"},\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"includeAll\":true,\"label\":\"Namespace\",\"name\":\"namespace\",\"query\":{\"query\":\"label_values(semel_metadata_index, namespace)\",\"refId\":\"namespace\"},\"refresh\":2,\"type\":\"query\"}]},\"time\":{\"from\":\"now-1h\",\"to\":\"now\"},\"title\":\"Semel: mirrors\",\"uid\":\"semel-mirrors\"}"
  queues.json: "{\"links\":[{\"asDropdown\":true,\"keepTime\":true,\"tags\":[\"semel\"],\"title\":\"Semel\",\"type\":\"dashboards\"}],\"panels\":[{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Unfinished jobs by state. Dead jobs stay until they are redriven or discarded.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":0},\"id\":1,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"topk(20, max by (queue, state) (semel_queue_jobs{namespace=~\\\"$namespace\\\"}) \\u003e 0)\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{queue}} {{state}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Jobs\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"By outcome. An attempt expires if its worker stops responding.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"cps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":0},\"id\":2,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"topk(20, sum by (queue, outcome) (rate(semel_queue_attempts_total{namespace=~\\\"$namespace\\\"}[$__rate_interval])) \\u003e 0)\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{queue}} {{outcome}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Attempts\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"If it keeps growing, workers are down or too few (semel explain queue).\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"s\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":0,\"y\":8},\"id\":3,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"topk(20, max by (queue) (semel_queue_oldest_ready_seconds{namespace=~\\\"$namespace\\\"}))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{queue}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Longest wait for a worker\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"By its record's timestamp, without dead jobs.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"s\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":8,\"y\":8},\"id\":4,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"topk(20, max by (queue) (semel_queue_oldest_job_seconds{namespace=~\\\"$namespace\\\"}))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{queue}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Age of the oldest job\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Records that were deleted before the queue read them, since it was created.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":16,\"y\":8},\"id\":5,\"options\":{\"sortBy\":[{\"desc\":true,\"displayName\":\"Value\"}]},\"targets\":[{\"expr\":\"max by (queue) (semel_queue_lost_records{namespace=~\\\"$namespace\\\"}) \\u003e 0\",\"format\":\"table\",\"instant\":true,\"legendFormat\":\"\",\"range\":false,\"refId\":\"A\"}],\"title\":\"Lost records\",\"transformations\":[{\"id\":\"organize\",\"options\":{\"excludeByName\":{\"Time\":true}}}],\"type\":\"table\"}],\"refresh\":\"10s\",\"schemaVersion\":39,\"tags\":[\"semel\"],\"templating\":{\"list\":[{\"label\":\"Data source\",\"name\":\"datasource\",\"query\":\"prometheus\",\"type\":\"datasource\"},{\"allValue\":\".*\",\"current\":{\"text\":\"All\",\"value\":\"$__all\"},\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"includeAll\":true,\"label\":\"Namespace\",\"name\":\"namespace\",\"query\":{\"query\":\"label_values(semel_metadata_index, namespace)\",\"refId\":\"namespace\"},\"refresh\":2,\"type\":\"query\"}]},\"time\":{\"from\":\"now-1h\",\"to\":\"now\"},\"title\":\"Semel: work queues\",\"uid\":\"semel-queues\"}"
  schemas.json: "{\"links\":[{\"asDropdown\":true,\"keepTime\":true,\"tags\":[\"semel\"],\"title\":\"Semel\",\"type\":\"dashboards\"}],\"panels\":[{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"By registry instance. All instances should agree.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":0,\"y\":0},\"id\":1,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"semel_registry_schemas{namespace=~\\\"$namespace\\\"}\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{instance}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Schemas\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"At 0, the instance has not read its topic, and serves only the ids that it knows.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":8,\"y\":0},\"id\":2,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"semel_registry_in_sync{namespace=~\\\"$namespace\\\"}\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{instance}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"In sync\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Changes that were retried because another instance wrote first.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"cps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":16,\"y\":0},\"id\":3,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum(rate(semel_registry_write_conflicts_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"conflicts\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Write conflicts\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"By operation and HTTP status. 409 is an incompatible schema.\",\"fieldConfig\":{\"defaults\":{\"custom\":{\"fillOpacity\":30,\"stacking\":{\"mode\":\"normal\"}},\"unit\":\"reqps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":0,\"y\":8},\"id\":4,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum by (operation, status) (rate(semel_registry_requests_total{namespace=~\\\"$namespace\\\"}[$__rate_interval])) \\u003e 0\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{operation}} {{status}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Registry requests\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"A change includes replication and the sync to disk.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"s\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":8,\"y\":8},\"id\":5,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"histogram_quantile(0.99, sum by (le, operation) (rate(semel_registry_request_seconds_bucket{namespace=~\\\"$namespace\\\"}[$__rate_interval])))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{operation}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Registry latency, p99\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Producers retry if the registry is unavailable, but not if a record is invalid.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"cps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":16,\"y\":8},\"id\":6,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum(rate(semel_schema_invalid_batches_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"invalid\",\"range\":true,\"refId\":\"A\"},{\"expr\":\"sum(rate(semel_schema_unavailable_batches_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"registry unavailable\",\"range\":true,\"refId\":\"B\"}],\"title\":\"Batches rejected by validation\",\"type\":\"timeseries\"}],\"refresh\":\"10s\",\"schemaVersion\":39,\"tags\":[\"semel\"],\"templating\":{\"list\":[{\"label\":\"Data source\",\"name\":\"datasource\",\"query\":\"prometheus\",\"type\":\"datasource\"},{\"allValue\":\".*\",\"current\":{\"text\":\"All\",\"value\":\"$__all\"},\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"includeAll\":true,\"label\":\"Namespace\",\"name\":\"namespace\",\"query\":{\"query\":\"label_values(semel_metadata_index, namespace)\",\"refId\":\"namespace\"},\"refresh\":2,\"type\":\"query\"}]},\"time\":{\"from\":\"now-1h\",\"to\":\"now\"},\"title\":\"Semel: schemas\",\"uid\":\"semel-schemas\"}"
  storage.json: "{\"links\":[{\"asDropdown\":true,\"keepTime\":true,\"tags\":[\"semel\"],\"title\":\"Semel\",\"type\":\"dashboards\"}],\"panels\":[{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Bytes in the object store, by the partitions' leader.\",\"fieldConfig\":{\"defaults\":{\"custom\":{\"fillOpacity\":30,\"stacking\":{\"mode\":\"normal\"}},\"unit\":\"bytes\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":0,\"y\":0},\"id\":1,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"semel_broker_tiered_bytes{namespace=~\\\"$namespace\\\"}\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{instance}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Tiered size\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Bytes that wait to be uploaded. They cannot be deleted from the local disk.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"bytes\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":8,\"y\":0},\"id\":2,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"semel_broker_tiered_upload_lag_bytes{namespace=~\\\"$namespace\\\"}\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{instance}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Upload lag\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"To and from the object store, for all brokers.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"Bps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":16,\"y\":0},\"id\":3,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum(rate(semel_broker_tiered_uploaded_bytes_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"tiered uploads\",\"range\":true,\"refId\":\"A\"},{\"expr\":\"sum(rate(semel_broker_tiered_downloaded_bytes_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"tiered downloads\",\"range\":true,\"refId\":\"B\"},{\"expr\":\"sum(rate(semel_broker_backup_uploaded_bytes_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"backup uploads\",\"range\":true,\"refId\":\"C\"}],\"title\":\"Transfers\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"A restore would lose the records of this period.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"s\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":0,\"y\":8},\"id\":4,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"max(semel_broker_backup_last_cut_age_seconds{namespace=~\\\"$namespace\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"age\",\"range\":true,\"refId\":\"A\"},{\"expr\":\"max(semel_broker_backup_interval_seconds{namespace=~\\\"$namespace\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"interval\",\"range\":true,\"refId\":\"B\"}],\"title\":\"Age of the last cut\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"A failed cut is retried.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"cps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":8,\"y\":8},\"id\":5,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum(rate(semel_broker_backup_cuts_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"completed\",\"range\":true,\"refId\":\"A\"},{\"expr\":\"sum(rate(semel_broker_backup_failed_cuts_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"failed\",\"range\":true,\"refId\":\"B\"}],\"title\":\"Cuts\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"How long a cut delays the commits of transactions.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"s\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":16,\"y\":8},\"id\":6,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"histogram_quantile(0.99, sum by (le, instance) (rate(semel_broker_backup_commit_pause_seconds_bucket{namespace=~\\\"$namespace\\\"}[$__rate_interval])))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{instance}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Commit pause, p99\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"By operation and result.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"reqps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":0,\"y\":16},\"id\":7,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum by (operation, result) (rate(semel_broker_object_store_requests_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{operation}} {{result}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Store requests\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Including retries.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"s\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":8,\"y\":16},\"id\":8,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"histogram_quantile(0.99, sum by (le, operation) (rate(semel_broker_object_store_request_seconds_bucket{namespace=~\\\"$namespace\\\"}[$__rate_interval])))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{operation}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Store latency, p99\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"For the reasons: semel cluster health.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":16,\"y\":16},\"id\":9,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"max by (cause) (semel_health_causes{namespace=~\\\"$namespace\\\",cause=~\\\"(object_store|tiered|backup)_.*\\\"}) \\u003e 0\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{cause}}\",\"range\":true,\"refId\":\"A\"},{\"expr\":\"sum(semel_broker_tiered_failing_partitions{namespace=~\\\"$namespace\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"failing partitions\",\"range\":true,\"refId\":\"B\"}],\"title\":\"Problems\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Downloaded objects. The limit is semel.tiered.cache.bytes.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"bytes\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":24},\"id\":10,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"semel_broker_tiered_cache_bytes{namespace=~\\\"$namespace\\\"}\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{instance}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Cache size\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"A miss waits for a download.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"cps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":24},\"id\":11,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum(rate(semel_broker_tiered_cache_hits_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"hits\",\"range\":true,\"refId\":\"A\"},{\"expr\":\"sum(rate(semel_broker_tiered_cache_misses_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"misses\",\"range\":true,\"refId\":\"B\"}],\"title\":\"Cache lookups\",\"type\":\"timeseries\"}],\"refresh\":\"10s\",\"schemaVersion\":39,\"tags\":[\"semel\"],\"templating\":{\"list\":[{\"label\":\"Data source\",\"name\":\"datasource\",\"query\":\"prometheus\",\"type\":\"datasource\"},{\"allValue\":\".*\",\"current\":{\"text\":\"All\",\"value\":\"$__all\"},\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"includeAll\":true,\"label\":\"Namespace\",\"name\":\"namespace\",\"query\":{\"query\":\"label_values(semel_metadata_index, namespace)\",\"refId\":\"namespace\"},\"refresh\":2,\"type\":\"query\"}]},\"time\":{\"from\":\"now-1h\",\"to\":\"now\"},\"title\":\"Semel: tiered storage and backups\",\"uid\":\"semel-storage\"}"
  topics.json: "{\"links\":[{\"asDropdown\":true,\"keepTime\":true,\"tags\":[\"semel\"],\"title\":\"Semel\",\"type\":\"dashboards\"}],\"panels\":[{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"How fast the high watermarks move, by topic. Markers of transactions count as records.\",\"fieldConfig\":{\"defaults\":{\"custom\":{\"fillOpacity\":30,\"stacking\":{\"mode\":\"normal\"}},\"unit\":\"wps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":0},\"id\":1,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"topk(20, sum by (topic) (max by (topic, partition) (rate(semel_partition_high_watermark{namespace=~\\\"$namespace\\\"}[$__rate_interval]))))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{topic}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Records in\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Size of one replica of each partition, by topic.\",\"fieldConfig\":{\"defaults\":{\"custom\":{\"fillOpacity\":30,\"stacking\":{\"mode\":\"normal\"}},\"unit\":\"bytes\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":0},\"id\":2,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"topk(20, sum by (topic) (max by (topic, partition) (semel_partition_size_bytes{namespace=~\\\"$namespace\\\"})))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{topic}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Size\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Size of one replica. An unusually large partition indicates skewed keys.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":8},\"id\":3,\"options\":{\"sortBy\":[{\"desc\":true,\"displayName\":\"Value\"}]},\"targets\":[{\"expr\":\"topk(50, max by (topic, partition) (semel_partition_size_bytes{namespace=~\\\"$namespace\\\"}))\",\"format\":\"table\",\"instant\":true,\"legendFormat\":\"\",\"range\":false,\"refId\":\"A\"}],\"title\":\"Largest partitions\",\"transformations\":[{\"id\":\"organize\",\"options\":{\"excludeByName\":{\"Time\":true}}}],\"type\":\"table\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"From the log's start to its end, by partition.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":8},\"id\":4,\"options\":{\"sortBy\":[{\"desc\":true,\"displayName\":\"Value\"}]},\"targets\":[{\"expr\":\"topk(50, max by (topic, partition) (semel_partition_log_end_offset{namespace=~\\\"$namespace\\\"}) - max by (topic, partition) (semel_partition_log_start_offset{namespace=~\\\"$namespace\\\"}))\",\"format\":\"table\",\"instant\":true,\"legendFormat\":\"\",\"range\":false,\"refId\":\"A\"}],\"title\":\"Records kept\",\"transformations\":[{\"id\":\"organize\",\"options\":{\"excludeByName\":{\"Time\":true}}}],\"type\":\"table\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Bytes, over all brokers.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"Bps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":16},\"id\":5,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum(rate(semel_log_deleted_bytes_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"retention\",\"range\":true,\"refId\":\"A\"},{\"expr\":\"sum(rate(semel_log_compacted_bytes_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"compaction\",\"range\":true,\"refId\":\"B\"}],\"title\":\"Removed by retention and compaction\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Batches that producers sent again and that are in the log once.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"cps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":16},\"id\":6,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum(rate(semel_duplicate_batches_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"batches\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Deduplicated retries\",\"type\":\"timeseries\"}],\"refresh\":\"10s\",\"schemaVersion\":39,\"tags\":[\"semel\"],\"templating\":{\"list\":[{\"label\":\"Data source\",\"name\":\"datasource\",\"query\":\"prometheus\",\"type\":\"datasource\"},{\"allValue\":\".*\",\"current\":{\"text\":\"All\",\"value\":\"$__all\"},\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"includeAll\":true,\"label\":\"Namespace\",\"name\":\"namespace\",\"query\":{\"query\":\"label_values(semel_metadata_index, namespace)\",\"refId\":\"namespace\"},\"refresh\":2,\"type\":\"query\"}]},\"time\":{\"from\":\"now-1h\",\"to\":\"now\"},\"title\":\"Semel: topics\",\"uid\":\"semel-topics\"}"
  transactions.json: "{\"links\":[{\"asDropdown\":true,\"keepTime\":true,\"tags\":[\"semel\"],\"title\":\"Semel\",\"type\":\"dashboards\"}],\"panels\":[{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Transactions by outcome.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"cps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":0,\"y\":0},\"id\":1,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum(rate(semel_transactions_committed_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"committed\",\"range\":true,\"refId\":\"A\"},{\"expr\":\"sum(rate(semel_transactions_aborted_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"aborted\",\"range\":true,\"refId\":\"B\"},{\"expr\":\"sum(rate(semel_transactions_timed_out_total{namespace=~\\\"$namespace\\\"}[$__rate_interval]))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"timed out\",\"range\":true,\"refId\":\"C\"}],\"title\":\"Ended\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Transactions that are open or whose markers have not all been written.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":8,\"y\":0},\"id\":2,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum(semel_transactions_open{namespace=~\\\"$namespace\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"open\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Open\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Known ids. Steady growth means that a client uses a new id at each start.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":8,\"x\":16,\"y\":0},\"id\":3,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"sum(semel_transactional_ids{namespace=~\\\"$namespace\\\"})\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"ids\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Transactional ids\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"From the last stable offset (LSO) to the high watermark. If it keeps growing, a transaction is stuck (semel explain topic).\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":8},\"id\":4,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"topk(20, max by (topic, partition) (semel_partition_high_watermark{namespace=~\\\"$namespace\\\"}) - max by (topic, partition) (semel_partition_last_stable_offset{namespace=~\\\"$namespace\\\"})) \\u003e 0\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{topic}}-{{partition}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Records that read_committed must wait for\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"description\":\"Time from sending markers until they are replicated: p99.\",\"fieldConfig\":{\"defaults\":{\"custom\":{},\"unit\":\"s\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":8},\"id\":5,\"options\":{\"tooltip\":{\"mode\":\"multi\",\"sort\":\"desc\"}},\"targets\":[{\"expr\":\"histogram_quantile(0.99, sum by (le, instance) (rate(semel_transaction_marker_seconds_bucket{namespace=~\\\"$namespace\\\"}[$__rate_interval])))\",\"format\":\"time_series\",\"instant\":false,\"legendFormat\":\"{{instance}}\",\"range\":true,\"refId\":\"A\"}],\"title\":\"Markers\",\"type\":\"timeseries\"}],\"refresh\":\"10s\",\"schemaVersion\":39,\"tags\":[\"semel\"],\"templating\":{\"list\":[{\"label\":\"Data source\",\"name\":\"datasource\",\"query\":\"prometheus\",\"type\":\"datasource\"},{\"allValue\":\".*\",\"current\":{\"text\":\"All\",\"value\":\"$__all\"},\"datasource\":{\"type\":\"prometheus\",\"uid\":\"$datasource\"},\"includeAll\":true,\"label\":\"Namespace\",\"name\":\"namespace\",\"query\":{\"query\":\"label_values(semel_metadata_index, namespace)\",\"refId\":\"namespace\"},\"refresh\":2,\"type\":\"query\"}]},\"time\":{\"from\":\"now-1h\",\"to\":\"now\"},\"title\":\"Semel: transactions\",\"uid\":\"semel-transactions\"}"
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
  registry.toml: |
    controllers = ["semel-controller-1.semel-controller.log.svc.cluster.local:9191", "semel-controller-2.semel-controller.log.svc.cluster.local:9191", "semel-controller-3.semel-controller.log.svc.cluster.local:9191", "semel-controller-4.semel-controller.log.svc.cluster.local:9191", "semel-controller-5.semel-controller.log.svc.cluster.local:9191"]
    topic = "semel-schemas"
    
    [rest]
    listen = "0.0.0.0:8081"
    allowed-hosts = ["ui.example.com"]
    
    [settings]
    
    [telemetry]
    log-filter = "info,semel_partition=debug"
    log-format = "json"
    otlp-endpoint = "http://collector:4317"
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
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: "fast"
  resources: {requests: {storage: 1Ti}}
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
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: "fast"
  resources: {requests: {storage: 1Ti}}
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
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: "fast"
  resources: {requests: {storage: 1Ti}}
---
# Source: semel/templates/broker.yaml
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-semel-broker-3
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: "fast"
  resources: {requests: {storage: 1Ti}}
---
# Source: semel/templates/broker.yaml
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-semel-broker-4
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: "fast"
  resources: {requests: {storage: 1Ti}}
---
# Source: semel/templates/broker.yaml
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-semel-broker-5
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: "fast"
  resources: {requests: {storage: 1Ti}}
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
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: "fast"
  resources: {requests: {storage: 4Gi}}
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
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: "fast"
  resources: {requests: {storage: 4Gi}}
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
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: "fast"
  resources: {requests: {storage: 4Gi}}
---
# Source: semel/templates/controller.yaml
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-semel-controller-4
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: controller
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: "fast"
  resources: {requests: {storage: 4Gi}}
---
# Source: semel/templates/controller.yaml
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-semel-controller-5
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: controller
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: "fast"
  resources: {requests: {storage: 4Gi}}
---
# Source: semel/templates/volumes.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: semel-volumes-836ff184
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: tool
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
rules:
  - {"apiGroups":[""],"resources":["nodes"],"verbs":["list"]}
  - {"apiGroups":[""],"resources":["persistentvolumes"],"verbs":["get","patch"]}
---
# Source: semel/templates/volumes.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: semel-volumes-836ff184
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: tool
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: semel-volumes-836ff184}
subjects:
  - {kind: ServiceAccount, name: semel-volumes, namespace: "log"}
---
# Source: semel/templates/volumes.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: semel-volumes
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: tool
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
rules:
  - {"apiGroups":[""],"resourceNames":["semel-broker-0","semel-broker-1","semel-broker-2","semel-broker-3","semel-broker-4","semel-broker-5","semel-controller-1","semel-controller-2","semel-controller-3","semel-controller-4","semel-controller-5"],"resources":["pods"],"verbs":["get","delete"]}
  - {"apiGroups":[""],"resourceNames":["data-semel-broker-0","data-semel-broker-1","data-semel-broker-2","data-semel-broker-3","data-semel-broker-4","data-semel-broker-5","data-semel-controller-1","data-semel-controller-2","data-semel-controller-3","data-semel-controller-4","data-semel-controller-5"],"resources":["persistentvolumeclaims"],"verbs":["get","patch","delete"]}
---
# Source: semel/templates/volumes.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: semel-volumes
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: tool
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: semel-volumes}
subjects:
  - {kind: ServiceAccount, name: semel-volumes, namespace: "log"}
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
    - {name: grpc, port: 9190, targetPort: grpc, appProtocol: tls}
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
  annotations:
    external-dns.alpha.kubernetes.io/hostname: kafka-bootstrap.example.com
spec:
  type: LoadBalancer
  selector:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
  ports:
    - {name: kafka, port: 9094, targetPort: "kafka"}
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
  annotations:
    external-dns.alpha.kubernetes.io/hostname: kafka-0.example.com
spec:
  type: LoadBalancer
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
    - {name: kafka, port: 9094, targetPort: "kafka"}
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
  annotations:
    external-dns.alpha.kubernetes.io/hostname: kafka-1.example.com
spec:
  type: LoadBalancer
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
    - {name: kafka, port: 9094, targetPort: "kafka"}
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
  annotations:
    external-dns.alpha.kubernetes.io/hostname: kafka-2.example.com
spec:
  type: LoadBalancer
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
    - {name: kafka, port: 9094, targetPort: "kafka"}
---
# Source: semel/templates/broker.yaml
apiVersion: v1
kind: Service
metadata:
  name: semel-broker-3-external
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: external
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
  annotations:
    external-dns.alpha.kubernetes.io/hostname: kafka-3.example.com
spec:
  type: LoadBalancer
  # Also while it catches up: it may lead other partitions already.
  publishNotReadyAddresses: true
  # Clients come to the broker's own node.
  externalTrafficPolicy: Local
  selector:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
    apps.kubernetes.io/pod-index: "3"
  ports:
    - {name: kafka, port: 9094, targetPort: "kafka"}
---
# Source: semel/templates/broker.yaml
apiVersion: v1
kind: Service
metadata:
  name: semel-broker-4-external
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: external
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
  annotations:
    external-dns.alpha.kubernetes.io/hostname: kafka-4.example.com
spec:
  type: LoadBalancer
  # Also while it catches up: it may lead other partitions already.
  publishNotReadyAddresses: true
  # Clients come to the broker's own node.
  externalTrafficPolicy: Local
  selector:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
    apps.kubernetes.io/pod-index: "4"
  ports:
    - {name: kafka, port: 9094, targetPort: "kafka"}
---
# Source: semel/templates/broker.yaml
apiVersion: v1
kind: Service
metadata:
  name: semel-broker-5-external
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: external
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
  annotations:
    external-dns.alpha.kubernetes.io/hostname: kafka-5.example.com
spec:
  type: LoadBalancer
  # Also while it catches up: it may lead other partitions already.
  publishNotReadyAddresses: true
  # Clients come to the broker's own node.
  externalTrafficPolicy: Local
  selector:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: broker
    apps.kubernetes.io/pod-index: "5"
  ports:
    - {name: kafka, port: 9094, targetPort: "kafka"}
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
    semel/replicas: "autoscaled"
spec:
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
        checksum/config: 62acb23c6522caa8771bb5389333f9ccef2178c19d55f48c658db6ad24f4e5e3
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
      imagePullSecrets:
        - name: "registry"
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
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "semel"
              app.kubernetes.io/instance: "semel"
              app.kubernetes.io/component: transaction-coordinator
      # SIGTERM hands the shards over while they are still served.
      terminationGracePeriodSeconds: 30
      containers:
        - name: coordinator
          image: registry.example/semel/semel-transaction-coordinator:0.1.0-rc.1
          imagePullPolicy: IfNotPresent
          args: [--config, /etc/semel/coordinator.toml]
          env:
            - {name: SEMEL_TLS__DIR, value: /etc/semel-tls}
            - {name: SEMEL_TLS__SERVER_NAME, value: semel.log.svc}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: SEMEL_GRPC__ADVERTISED
              value: $(POD_IP):9192
          envFrom:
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
            - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
            - {name: config, mountPath: /etc/semel, readOnly: true}
            - {name: checkpoints, mountPath: /var/lib/semel}
      volumes:
        - {name: tls, secret: {secretName: "semel-tls", defaultMode: 0440}}
        - name: config
          configMap:
            name: semel-transaction-coordinator
            items:
              - {key: coordinator.toml, path: coordinator.toml}
              - {key: has-tls, path: has-tls}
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
    semel/replicas: "autoscaled"
spec:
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
        checksum/config: 2310ded548fdb5ee5703d4daafcced50c838b0440a0d556fd14a5617f40bebac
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
      imagePullSecrets:
        - name: "registry"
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
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "semel"
              app.kubernetes.io/instance: "semel"
              app.kubernetes.io/component: group-coordinator
      # SIGTERM hands the shards over while they are still served.
      terminationGracePeriodSeconds: 30
      containers:
        - name: coordinator
          image: registry.example/semel/semel-group-coordinator:0.1.0-rc.1
          imagePullPolicy: IfNotPresent
          args: [--config, /etc/semel/coordinator.toml]
          env:
            - {name: SEMEL_TLS__DIR, value: /etc/semel-tls}
            - {name: SEMEL_TLS__SERVER_NAME, value: semel.log.svc}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: SEMEL_GRPC__ADVERTISED
              value: $(POD_IP):9193
          envFrom:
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
            - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
            - {name: config, mountPath: /etc/semel, readOnly: true}
            - {name: checkpoints, mountPath: /var/lib/semel}
      volumes:
        - {name: tls, secret: {secretName: "semel-tls", defaultMode: 0440}}
        - name: config
          configMap:
            name: semel-group-coordinator
            items:
              - {key: coordinator.toml, path: coordinator.toml}
              - {key: has-tls, path: has-tls}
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
    semel/replicas: "autoscaled"
spec:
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
        checksum/config: d06d7ada3c72ce8e0bffd517ced15837f5ba155f6ed503a39f1d392c13aa8a10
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
      imagePullSecrets:
        - name: "registry"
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
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "semel"
              app.kubernetes.io/instance: "semel"
              app.kubernetes.io/component: registry
      terminationGracePeriodSeconds: 30
      containers:
        - name: registry
          image: registry.example/semel/semel-registry:0.1.0-rc.1
          imagePullPolicy: IfNotPresent
          args: [--config, /etc/semel/registry.toml]
          env:
            - {name: SEMEL_TLS__DIR, value: /etc/semel-tls}
            - {name: SEMEL_TLS__SERVER_NAME, value: semel.log.svc}
          envFrom:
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
            - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
            - {name: config, mountPath: /etc/semel, readOnly: true}
      volumes:
        - {name: tls, secret: {secretName: "semel-tls", defaultMode: 0440}}
        - name: config
          configMap:
            name: semel-registry
            items:
              - {key: registry.toml, path: registry.toml}
              - {key: has-tls, path: has-tls}
---
# Source: semel/templates/coordinators.yaml
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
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
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: semel-transaction-coordinator}
  minReplicas: 2
  maxReplicas: 20
  behavior: {scaleDown: {stabilizationWindowSeconds: 300}}
  metrics:
    - type: Resource
      resource: {name: cpu, target: {type: Utilization, averageUtilization: 70}}
    - type: Pods
      pods:
        metric: {name: semel_coordinator_requests}
        target: {type: AverageValue, averageValue: "5000"}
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
  replicas: 6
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
        checksum/config: a514ca3f832696fe569f77f3356180326c2d2bc07581981349bbdcb5d69f31e7
        example/note: "1"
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
      imagePullSecrets:
        - name: "registry"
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
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "semel"
              app.kubernetes.io/instance: "semel"
              app.kubernetes.io/component: broker
      nodeSelector:
        pool: storage
      tolerations:
        - effect: NoSchedule
          key: pool
          value: storage
      priorityClassName: "high"
      # The patience, then the handover of what it leads, then the logs are closed.
      terminationGracePeriodSeconds: 180
      serviceAccountName: "semel-store"
      containers:
        - name: broker
          image: registry.example/semel/semel-broker:0.1.0-rc.1
          imagePullPolicy: IfNotPresent
          args: [--config, /etc/semel/broker.toml]
          env:
            - {name: SEMEL_TLS__DIR, value: /etc/semel-tls}
            - {name: SEMEL_TLS__SERVER_NAME, value: semel.log.svc}
            - name: SEMEL_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            # Empty is no rack.
            - name: SEMEL_RACK
              valueFrom: {fieldRef: {fieldPath: "metadata.annotations['example.com/zone']"}}
            - name: HOST_IP
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
            - name: SEMEL_KAFKA__ADVERTISED
              value: "kafka-{id}.example.com:9094"
          envFrom:
            - configMapRef: {name: semel-lock-nodes, optional: true}
            - configMapRef: {name: semel-lock-acls, optional: true}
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
            - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
            - {name: schemas-ca, mountPath: /etc/semel-schemas-ca, readOnly: true}
            - {name: schemas-login, mountPath: /etc/semel-schemas-login, readOnly: true}
            - {name: config, mountPath: /etc/semel, readOnly: true}
            - {name: data, mountPath: /var/lib/semel}
            - {name: store-ca, mountPath: /etc/semel-store-ca, readOnly: true}
      volumes:
        - {name: tls, secret: {secretName: "semel-tls", defaultMode: 0440}}
        - {name: schemas-ca, secret: {"defaultMode":288,"items":[{"key":"ca.crt","path":"ca.crt"}],"secretName":"schemas-ca"}}
        - {name: schemas-login, secret: {"defaultMode":288,"items":[{"key":"password","path":"password"}],"secretName":"schemas-login"}}
        - name: config
          configMap:
            name: semel-broker
            items:
              - {key: broker.toml, path: broker.toml}
              - {key: has-tls, path: has-tls}
              - {key: has-logins, path: has-logins}
        - {name: store-ca, secret: {secretName: "store-ca", defaultMode: 0440}}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  # The claims exist already, see above. One that is deleted with its pod, because its disk has died, is made again by this.
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        storageClassName: "fast"
        resources: {requests: {storage: 100Gi}}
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
  replicas: 5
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
        checksum/config: 59030671625e1da8335325cbd8d6049fedb0dc143b93df090594005a8eace479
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
      imagePullSecrets:
        - name: "registry"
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
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "semel"
              app.kubernetes.io/instance: "semel"
              app.kubernetes.io/component: controller
      terminationGracePeriodSeconds: 60
      containers:
        - name: controller
          image: registry.example/semel/semel-controller:0.1.0-rc.1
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
          envFrom:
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
            - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
            - {name: config, mountPath: /etc/semel, readOnly: true}
            - {name: data, mountPath: /var/lib/semel}
      volumes:
        - {name: tls, secret: {secretName: "semel-tls", defaultMode: 0440}}
        - name: config
          configMap:
            name: semel-controller
            items:
              - {key: controller.toml, path: controller.toml}
              - {key: has-tls, path: has-tls}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  # The claims exist already, see above. One that is deleted with its pod, because its disk has died, is made again by this.
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        storageClassName: "fast"
        resources: {requests: {storage: 4Gi}}
---
# Source: semel/templates/volumes.yaml
# Gives a broker or controller a new volume when the Kubernetes node with its local volume is gone.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: semel-volumes
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: tool
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  schedule: "*/2 * * * *"
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 0
      activeDeadlineSeconds: 300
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
          serviceAccountName: semel-volumes
          
          restartPolicy: Never
          terminationGracePeriodSeconds: 2
          automountServiceAccountToken: true
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          imagePullSecrets:
            - name: "registry"
          containers:
            - name: replace-volumes
              args:
                - auto-reassign
                - replace-volumes
                - --name=semel
                - --brokers=6
                - --broker-size=1Ti
                - --controllers=5
                - --controller-size=4Gi
                - --after=300
              
              image: registry.example/semel/semel:0.1.0-rc.1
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
                - name: SEMEL_SERVER
                  value: semel:9190
              volumeMounts:
                - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
                - {name: scratch, mountPath: /tmp}
          volumes:
            - {name: tls, secret: {secretName: "semel-tls", defaultMode: 0440}}
            - name: scratch
              emptyDir: {}
---
# Source: semel/templates/tls.yaml
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: "semel"
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: tls
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
spec:
  secretName: "semel-tls"
  issuerRef:
    group: cert-manager.io
    kind: Issuer
    name: semel-authority
  commonName: "semel"
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, server auth, client auth]
  dnsNames:
    - semel
    - semel.log
    - semel.log.svc
    - semel.log.svc.cluster.local
    - '*.semel-broker.log.svc.cluster.local'
    - semel-registry
    - semel-registry.log
    - semel-registry.log.svc
    - semel-registry.log.svc.cluster.local
    - '*.example.com'
---
# Source: semel/templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: "semel"
  labels:
    app.kubernetes.io/component: monitoring
    app.kubernetes.io/instance: semel
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: semel
    app.kubernetes.io/version: 0.2.0
    helm.sh/chart: semel-0.2.0
spec:
  # Prometheus alert rules. `page`: data or availability is at risk now. `ticket`: it will be, if nobody looks.
  groups:
    - name: semel
      rules:
        - alert: SemelPartitionsRefuseWrites
          expr: sum by (namespace) (semel_partitions_under_min_isr) > 0
          for: 2m
          labels: {severity: page}
          annotations:
            summary: '{{ $value }} partitions refuse acks=all: too few replicas are in sync'
            description: 'Brokers are down or cannot keep up. For details: semel cluster brokers; semel topic describe.'
            runbook: docs/how-to/runbooks.md#semelpartitionsrefusewrites
        - alert: SemelPartitionsWithoutLeader
          expr: sum by (namespace) (semel_controller_partitions_without_leader) > 0
          for: 1m
          labels: {severity: page}
          annotations:
            summary: '{{ $value }} partitions are offline: they have no leader'
            description: 'Every replica that has all records is down. See which brokers: semel cluster brokers; semel topic describe.'
            runbook: docs/how-to/runbooks.md#semelpartitionswithoutleader
        - alert: SemelBrokerMissing
          expr: sum by (namespace) (semel_controller_brokers_absent) > 0
          for: 5m
          labels: {severity: ticket}
          annotations:
            summary: '{{ $value }} brokers have been missing for 5 minutes'
            description: 'For details: semel cluster brokers. To remove a broker permanently: semel cluster drain, then unregister.'
            runbook: docs/how-to/runbooks.md#semelbrokermissing
        - alert: SemelPartitionsUnderReplicated
          expr: sum by (namespace) (semel_partitions_under_replicated) > 0
          for: 15m
          labels: {severity: ticket}
          annotations:
            summary: '{{ $value }} partitions have been under-replicated for 15 minutes'
            description: 'One more failure may stop writes. See which brokers lag: semel cluster brokers.'
            runbook: docs/how-to/runbooks.md#semelpartitionsunderreplicated
        - alert: SemelNoController
          expr: sum by (namespace) (semel_controller_is_leader) < 1 or absent(semel_controller_is_leader)
          for: 1m
          labels: {severity: page}
          annotations:
            summary: There is no active controller
            description: 'Reads and writes continue, but failover and topic creation do not work. Start a majority of the controllers.'
            runbook: docs/how-to/runbooks.md#semelnocontroller
        - alert: SemelProcessDown
          expr: up{job=~".*semel.*"} == 0
          for: 5m
          labels: {severity: ticket}
          annotations:
            summary: '{{ $labels.instance }} has not answered Prometheus for 5 minutes'
            description: 'The node is down or unreachable. Check its log.'
            runbook: docs/how-to/runbooks.md#semelprocessdown
        - alert: SemelLogDirectoryFailed
          expr: semel_log_directories_failed > 0
          labels: {severity: page}
          annotations:
            summary: 'A log directory of {{ $labels.instance }} has failed'
            description: 'Its replicas are offline until the disk is replaced and the broker restarted. See: semel cluster log-dirs.'
            runbook: docs/how-to/runbooks.md#semellogdirectoryfailed
        - alert: SemelLogsSetAside
          expr: semel_logs_set_aside > 0
          labels: {severity: page}
          annotations:
            summary: '{{ $labels.instance }} has logs that are not in the metadata'
            description: 'The controllers may have lost topics. The logs are kept as *-stray in the log directories, and the broker''s log lists them.'
            runbook: docs/how-to/runbooks.md#semellogssetaside
        - alert: SemelLogsDamaged
          expr: semel_logs_damaged > 0
          for: 10m
          labels: {severity: page}
          annotations:
            summary: '{{ $labels.instance }} has damaged logs that have not been repaired'
            description: 'Too few other replicas are in sync to copy them from. The node''s log lists the partitions and offsets. Check its disk.'
            runbook: docs/how-to/runbooks.md#semellogsdamaged
        - alert: SemelProducerStateFillsUp
          expr: semel_producer_state_entries / semel_producer_state_max_entries > 0.8
          labels: {severity: ticket}
          annotations:
            summary: '{{ $labels.instance }} will soon refuse new producers'
            description: 'Find the clients that create a producer for each write, lower producer.id.expiration.ms, or raise semel.producer.state.max.entries.'
            runbook: docs/how-to/runbooks.md#semelproducerstatefillsup
        - alert: SemelIdempotencyKeysFillUp
          expr: semel_idempotency_disk_bytes / semel_idempotency_disk_max_bytes > 0.8
          labels: {severity: ticket}
          annotations:
            summary: '{{ $labels.instance }} will soon refuse new idempotency keys'
            description: 'Raise semel.idempotency.disk.bytes, or shorten semel.idempotency.window.ms of the topics with the most keys.'
            runbook: docs/how-to/runbooks.md#semelidempotencykeysfillup
        - alert: SemelDiskFillsUp
          expr: semel_log_directory_usable_bytes / semel_log_directory_total_bytes < 0.15
          for: 10m
          labels: {severity: ticket}
          annotations:
            summary: '{{ $labels.directory }} of {{ $labels.instance }} has {{ $value | humanizePercentage }} left'
            description: 'Writes will be rejected when the disk is full. Grow the volume, add brokers, or shorten retention.'
            runbook: docs/how-to/runbooks.md#semeldiskfillsup
        - alert: SemelTransactionHangs
          expr: |
            max by (namespace, topic, partition) (semel_partition_high_watermark - semel_partition_last_stable_offset) > 0
              and max by (namespace, topic, partition) (changes(semel_partition_last_stable_offset[10m])) == 0
          for: 20m
          labels: {severity: page}
          annotations:
            summary: 'Consumers with read_committed are blocked on {{ $labels.topic }}-{{ $labels.partition }}'
            description: 'A transaction has been open for 20 minutes. For its owner and the remedy: semel explain topic.'
            runbook: docs/how-to/runbooks.md#semeltransactionhangs
        - alert: SemelShardsNotServed
          expr: |
            sum by (namespace, coordinator) (semel_coordinator_shards{phase="loading"}) > 0
              or max by (namespace) (semel_health_causes{cause="shards_not_served"}) > 0
          for: 2m
          labels: {severity: page}
          annotations:
            summary: Shards of a coordinator have not been served for 2 minutes
            description: 'Their groups or transactions are blocked. For the cause: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semelshardsnotserved
        - alert: SemelClientsAreRefused
          expr: |
            sum by (namespace) (rate(semel_kafka_connections_refused_total[5m])) > 1
              or max by (namespace) (semel_health_causes{cause="clients_refused"}) > 0
          for: 5m
          labels: {severity: ticket}
          annotations:
            summary: Brokers are rejecting new clients
            description: 'A connection or producer limit has been reached. The brokers'' logs report which limit.'
            runbook: docs/how-to/runbooks.md#semelclientsarerefused
        # Causes that only the brokers' health check sees; docs/reference/health.md has the alert of each cause.
        - alert: SemelControllerImpaired
          expr: max by (namespace, cause) (semel_health_causes{cause=~"controller_unreachable|controller_refilling|controller_out_of_sync"}) > 0
          for: 5m
          labels: {severity: ticket}
          annotations:
            summary: '{{ $value }} controllers do not take part in the quorum: {{ $labels.cause }}'
            description: 'One more failure may cause the loss of the quorum. For details: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semelcontrollerimpaired
        - alert: SemelMetadataStalled
          expr: max by (namespace, cause) (semel_health_causes{cause=~"quorum_stalled|metadata_stale"}) > 0
          for: 1m
          labels: {severity: page}
          annotations:
            summary: 'Metadata changes are not being committed or applied: {{ $labels.cause }}'
            description: 'Failover does not work. See which node: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semelmetadatastalled
        - alert: SemelPartitionsNotServed
          expr: semel_health_causes{cause=~"partitions_not_served|partitions_stalled"} > 0
          for: 1m
          labels: {severity: page}
          annotations:
            summary: '{{ $labels.instance }} leads partitions that cannot be written or read: {{ $labels.cause }}'
            description: 'For details: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semelpartitionsnotserved
        - alert: SemelLinkBroken
          expr: max by (namespace) (semel_health_causes{cause="link_broken"}) > 0
          for: 1m
          labels: {severity: page}
          annotations:
            summary: Two nodes cannot reach each other, and requests that need both fail
            description: 'For details: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semellinkbroken
        - alert: SemelNodeIsolated
          expr: max by (namespace) (semel_health_causes{cause="node_isolated"}) > 0
          for: 5m
          labels: {severity: ticket}
          annotations:
            summary: '{{ $value }} nodes have been isolated for 5 minutes because of a broken link'
            description: 'For details: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semelnodeisolated
        - alert: SemelElectionNeeded
          expr: max by (namespace) (semel_health_causes{cause="election_needed"}) > 0
          for: 1m
          labels: {severity: page}
          annotations:
            summary: 'Partitions of {{ $value }} topics have no leader, because an election could lose acknowledged records'
            description: 'See what each replica has: semel topic elect-leaders --unclean --dry-run.'
            runbook: docs/how-to/runbooks.md#semelelectionneeded
        - alert: SemelTruncationRefused
          expr: max by (namespace) (semel_health_causes{cause="truncation_refused"}) > 0
          labels: {severity: page}
          annotations:
            summary: 'Leaders of {{ $value }} topics lack committed records that their followers have'
            description: 'The followers keep them, and stay out of sync. See how many: semel topic elect-leaders --unclean --dry-run.'
            runbook: docs/how-to/runbooks.md#semeltruncationrefused
        - alert: SemelRetentionPaused
          expr: max by (namespace) (semel_health_causes{cause="retention_paused"}) > 0
          for: 30m
          labels: {severity: ticket}
          annotations:
            summary: 'Retention and compaction wait for {{ $value }} brokers after a metadata recovery'
            description: 'The disks fill up meanwhile. See which brokers: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semelretentionpaused
        - alert: SemelCleanupPolicyUnknown
          expr: max by (namespace) (semel_health_causes{cause="cleanup_policy_unknown"}) > 0
          for: 30m
          labels: {severity: ticket}
          annotations:
            summary: 'A metadata recovery has left topics without a cleanup.policy'
            description: 'They grow until you set one. See which topics: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semelcleanuppolicyunknown
        - alert: SemelTopicsUnreplicated
          expr: max by (namespace) (semel_health_causes{cause="topics_unreplicated"}) > 0
          for: 1h
          labels: {severity: ticket}
          annotations:
            summary: 'Topics have one replica, and are lost with one disk'
            description: 'See which topics: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semeltopicsunreplicated
        - alert: SemelReplicationFails
          expr: max by (namespace, cause) (semel_health_causes{cause=~"replicas_offline|replication_failing|reassignment_stalled"}) > 0
          for: 5m
          labels: {severity: ticket}
          annotations:
            summary: 'Replicas on running brokers have stopped replicating: {{ $labels.cause }}'
            description: 'For details: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semelreplicationfails
        - alert: SemelMetadataRefused
          expr: semel_health_causes{cause="metadata_refused"} > 0
          for: 1m
          labels: {severity: page}
          annotations:
            summary: '{{ $labels.instance }} does not follow the controllers'
            description: 'The controllers'' metadata is older than this node''s, or this node cannot decode it. For the cause: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semelmetadatarefused
        - alert: SemelDiskFull
          expr: semel_health_causes{cause="disk_full"} > 0 or semel_controller_disk_full > 0
          labels: {severity: page}
          annotations:
            summary: 'A disk of {{ $labels.instance }} is full and refuses appends'
            description: 'Grow the volume, delete records, or shorten retention. See which partitions: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semeldiskfull
        - alert: SemelDiskStalled
          expr: semel_health_causes{cause="disk_stalled"} > 0
          for: 1m
          labels: {severity: page}
          annotations:
            summary: 'A disk write or sync on {{ $labels.instance }} has stalled'
            description: 'Producers are blocked. Check the device; stop the broker to move its leaderships. See: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semeldiskstalled
        - alert: SemelDiskSlow
          expr: avg_over_time(semel_health_causes{cause="disk_slow"}[10m]) > 0.25
          for: 5m
          labels: {severity: ticket}
          annotations:
            summary: 'Writes or syncs of {{ $labels.instance }} often take seconds'
            description: 'Check the device, its I/O limits, and what else uses it.'
            runbook: docs/how-to/runbooks.md#semeldiskslow
        - alert: SemelShardsWithoutOwner
          expr: max by (namespace) (semel_health_causes{cause=~"shards_without_owner|coordinator_unreachable"}) > 0
          for: 1m
          labels: {severity: page}
          annotations:
            summary: Groups or transactions have no coordinator that responds
            description: 'Start a coordinator of that kind. For details: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semelshardswithoutowner
        - alert: SemelTransactionOpenTooLong
          expr: sum by (namespace) (semel_health_causes{cause="transaction_open_too_long"}) > 0
          labels: {severity: ticket}
          annotations:
            summary: 'Transactions have blocked read_committed consumers of {{ $value }} partitions for 5 minutes'
            description: 'For details and the remedy: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semeltransactionopentoolong
        - alert: SemelDeadLettersWait
          expr: |
            sum by (namespace, group) (semel_share_dead_letters_waiting) > 0
              and sum by (namespace, group) (increase(semel_share_dead_letter_failures_total[2m])) > 0
          for: 5m
          labels: {severity: ticket}
          annotations:
            summary: 'Dead-letter records of share group {{ $labels.group }} cannot be written'
            description: 'Delivery stops when a partition reaches its limit of in-flight records. The brokers'' logs report the cause.'
            runbook: docs/how-to/runbooks.md#semeldeadletterswait
        - alert: SemelQueueNotServed
          expr: sum by (namespace) (semel_health_causes{cause="queue_not_served"}) > 0
          for: 2m
          labels: {severity: page}
          annotations:
            summary: '{{ $value }} work queues are not served: their workers get no jobs'
            description: 'For their names and the errors: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semelqueuenotserved
        - alert: SemelQueueFull
          expr: sum by (namespace) (semel_health_causes{cause="queue_full"}) > 0
          for: 5m
          labels: {severity: ticket}
          annotations:
            summary: '{{ $value }} work queues are full, and take no new records'
            description: 'New records wait in their topics. For the names: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semelqueuefull
        - alert: SemelRetentionHeld
          expr: max by (namespace) (semel_health_causes{cause="retention_held"}) > 0
          for: 1h
          labels: {severity: ticket}
          annotations:
            summary: 'Retention waits for a queue or a group that is far behind'
            description: 'Its topics grow meanwhile. See which reader: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semelretentionheld
        - alert: SemelHoldsFillDisk
          expr: max by (namespace, cause) (semel_health_causes{cause=~"queue_backlog_fills_disk|retention_hold_given_up"}) > 0
          labels: {severity: page}
          annotations:
            summary: 'A disk has no space for the records that readers have not read: {{ $labels.cause }}'
            description: 'Their topics refuse writes, or a group has lost records. For the names: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semelholdsfilldisk
        - alert: SemelQueueRecordsLost
          expr: sum by (namespace) (semel_health_causes{cause="queue_records_lost"}) > 0
          labels: {severity: page}
          annotations:
            summary: '{{ $value }} work queues have lost records in the last 24 hours'
            description: 'The records were deleted before they became jobs. For the names: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semelqueuerecordslost
        - alert: SemelQueueHasDeadJobs
          expr: max by (namespace, queue) (semel_queue_jobs{state="dead"}) > 0
          for: 5m
          labels: {severity: ticket}
          annotations:
            summary: 'Queue {{ $labels.queue }} has {{ $value }} dead jobs'
            description: 'They stay until they are redriven or discarded. For their errors: semel explain queue.'
            runbook: docs/how-to/runbooks.md#semelqueuehasdeadjobs
        - alert: SemelQueueJobsWait
          expr: max by (namespace, queue) (semel_queue_oldest_ready_seconds) > 900
          for: 5m
          labels: {severity: ticket}
          annotations:
            summary: 'A job of queue {{ $labels.queue }} has waited for a worker for over 15 minutes'
            description: 'Workers are down or too few. For the cause: semel explain queue.'
            runbook: docs/how-to/runbooks.md#semelqueuejobswait
        - alert: SemelCertificateNeedsRenewal
          expr: max by (namespace, cause) (semel_health_causes{cause=~"certificate_expiring|certificate_unusable"}) > 0
          for: 10m
          labels: {severity: ticket}
          annotations:
            summary: 'Certificates expire within 7 days, or their files cannot be loaded: {{ $labels.cause }}'
            description: 'Replace the files; no restart is needed. For details: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semelcertificateneedsrenewal
        - alert: SemelCertificateExpired
          expr: semel_health_causes{cause="certificate_expired"} > 0
          labels: {severity: page}
          annotations:
            summary: '{{ $labels.instance }} sees an expired certificate: new TLS connections fail'
            description: 'Replace the files; no restart is needed. The node''s log lists them.'
            runbook: docs/how-to/runbooks.md#semelcertificateexpired
        - alert: SemelListenerOpen
          expr: max by (namespace) (semel_health_causes{cause="listener_open"}) > 0
          for: 30m
          labels: {severity: ticket}
          annotations:
            summary: A listener accepts clients without a login
            description: 'Secure it, or list it in semel.open.listeners. For details: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semellisteneropen
        - alert: SemelLoginsFail
          expr: sum by (namespace, listener) (rate(semel_kafka_logins_total{result!="accepted"}[5m])) > 1
          for: 5m
          labels: {severity: ticket}
          annotations:
            summary: 'More than one login a second fails at the listener {{ $labels.listener }}'
            description: 'Search the brokers'' logs for login_failed to find the address and the reason.'
            runbook: docs/how-to/runbooks.md#semelloginsfail
        - alert: SemelRequestsAreDenied
          expr: sum by (namespace) (rate(semel_acl_denials_total{enforced="true"}[5m])) > 1
          for: 5m
          labels: {severity: ticket}
          annotations:
            summary: ACLs deny more than one request a second
            description: 'Search the logs for "denied" to find the user and the operation. For the cause: semel acl explain.'
            runbook: docs/how-to/runbooks.md#semelrequestsaredenied
        - alert: SemelIssuerKeysMissing
          expr: semel_oauthbearer_jwks_keys == 0
          for: 5m
          labels: {severity: page}
          annotations:
            summary: '{{ $labels.instance }} has no keys to verify tokens: all OAUTHBEARER logins fail'
            description: 'Its log says why it cannot fetch the issuer''s keys.'
            runbook: docs/how-to/runbooks.md#semelissuerkeysmissing
        # The registry of `semel dev`, which is also a broker, does not read its topic before the first request.
        - alert: SemelRegistryOutOfSync
          expr: semel_registry_in_sync == 0 unless (semel_registry_schemas == 0 and on (namespace, instance) semel_partitions_led)
          for: 2m
          labels: {severity: page}
          annotations:
            summary: 'The schema registry {{ $labels.instance }} cannot read its topic'
            description: 'It serves only the ids that it knows. Its log reports the cause.'
            runbook: docs/how-to/runbooks.md#semelregistryoutofsync
        - alert: SemelSchemaValidationUnavailable
          expr: sum by (namespace) (rate(semel_schema_unavailable_batches_total[2m])) > 0
          for: 5m
          labels: {severity: page}
          annotations:
            summary: 'Brokers reject records because they cannot look up their schemas'
            description: 'The schema registry is down, rejects the login, or is not configured. For details: semel explain topic.'
            runbook: docs/how-to/runbooks.md#semelschemavalidationunavailable
        - alert: SemelMirrorStopped
          expr: max by (namespace, mirror) (semel_broker_mirror_stopped_topics) > 0
          labels: {severity: ticket}
          annotations:
            summary: 'Mirror {{ $labels.mirror }} has stopped copying topics'
            description: 'The two clusters differ. For the reason: semel mirror describe.'
            runbook: docs/how-to/runbooks.md#semelmirrorstopped
        - alert: SemelMirrorFailing
          expr: |
            max by (namespace, mirror) (semel_broker_mirror_trouble) > 0
              or max by (namespace, mirror) (semel_broker_mirror_phase{phase="forcing"}) > 0
          for: 5m
          labels: {severity: ticket}
          annotations:
            summary: 'Mirror {{ $labels.mirror }} has errors, or its forced cutover has not finished'
            description: 'For details: semel mirror describe.'
            runbook: docs/how-to/runbooks.md#semelmirrorfailing
        - alert: SemelMirrorFallsBehind
          expr: |
            min_over_time(sum by (namespace, mirror) (semel_broker_mirror_lag_offsets)[10m:1m])
              > max_over_time(sum by (namespace, mirror) (semel_broker_mirror_lag_offsets)[10m:1m] offset 15m)
          for: 15m
          labels: {severity: ticket}
          annotations:
            summary: 'The lag of mirror {{ $labels.mirror }} keeps growing'
            description: 'Retention may delete records before they are copied. Check the throttle: semel mirror describe.'
            runbook: docs/how-to/runbooks.md#semelmirrorfallsbehind
        - alert: SemelMirrorSourceWritten
          expr: max by (namespace, mirror) (semel_broker_mirror_alarm) > 0
          labels: {severity: page}
          annotations:
            summary: 'The source of mirror {{ $labels.mirror }} was written to after the cutover'
            description: 'Those records are not in this cluster. For the partitions: semel mirror describe.'
            runbook: docs/how-to/runbooks.md#semelmirrorsourcewritten
        - alert: SemelObjectStoreFailing
          expr: |
            max by (namespace) (semel_health_causes{cause="object_store_failing"}) > 0
              or sum by (namespace) (rate(semel_broker_object_store_requests_total{result="error"}[5m]))
                / sum by (namespace) (rate(semel_broker_object_store_requests_total[5m])) > 0.1
          for: 10m
          labels: {severity: ticket}
          annotations:
            summary: 'Requests to the object store fail'
            description: 'Uploads, backups and reads of tiered records are delayed. For the error: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semelobjectstorefailing
        - alert: SemelObjectStoreSlow
          expr: max by (namespace) (avg_over_time(semel_health_causes{cause="object_store_slow"}[10m])) > 0.25
          for: 10m
          labels: {severity: ticket}
          annotations:
            summary: 'The object store is slow'
            description: 'Check the load and request limits of the store, and the network to it.'
            runbook: docs/how-to/runbooks.md#semelobjectstoreslow
        - alert: SemelObjectStoreMisconfigured
          expr: max by (namespace, cause) (semel_health_causes{cause=~"object_store_mismatch|object_store_conflict"}) > 0
          for: 2m
          labels: {severity: page}
          annotations:
            summary: 'Brokers have stopped writing to the object store'
            description: 'Brokers see different stores, or two clusters use one prefix. For details: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semelobjectstoremisconfigured
        - alert: SemelTieredReadsFail
          expr: max by (namespace) (semel_health_causes{cause="tiered_read_failing"}) > 0
          for: 2m
          labels: {severity: page}
          annotations:
            summary: 'Tiered records cannot be read'
            description: 'Consumers of old records are waiting. For the partitions and the error: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semeltieredreadsfail
        - alert: SemelTieredUploadsStopped
          expr: max by (namespace, cause) (semel_health_causes{cause=~"tiered_upload_failing|tiered_upload_blocked"}) > 0
          for: 10m
          labels: {severity: ticket}
          annotations:
            summary: 'Records of tiered topics are not being uploaded'
            description: 'They stay on the local disks, which fill up. For the reason: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semeltiereduploadsstopped
        - alert: SemelTieredUploadsFallBehind
          expr: |
            min_over_time(semel_broker_tiered_upload_lag_bytes[10m])
              > max_over_time(semel_broker_tiered_upload_lag_bytes[10m] offset 15m)
          for: 15m
          labels: {severity: ticket}
          annotations:
            summary: 'The upload lag of {{ $labels.instance }} keeps growing'
            description: 'Records arrive faster than they are uploaded, so the local disks fill up.'
            runbook: docs/how-to/runbooks.md#semeltiereduploadsfallbehind
        - alert: SemelBackupFailing
          expr: max by (namespace) (semel_health_causes{cause="backup_failing"}) > 0
          for: 5m
          labels: {severity: ticket}
          annotations:
            summary: 'The backup is failing'
            description: 'For the reason: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semelbackupfailing
        - alert: SemelBackupStale
          expr: |
            max by (namespace) (semel_broker_backup_last_cut_age_seconds)
              > 3 * (max by (namespace) (semel_broker_backup_interval_seconds) > 0) + 600
          for: 5m
          labels: {severity: page}
          annotations:
            summary: 'The last cut of the backup is {{ $value | humanizeDuration }} old'
            description: 'A restore would lose everything since then. For the reason: semel cluster health.'
            runbook: docs/how-to/runbooks.md#semelbackupstale
---
# Source: semel/templates/coordinators.yaml
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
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
  scaleTargetRef: {name: semel-group-coordinator}
  minReplicaCount: 2
  maxReplicaCount: 10
  advanced:
    horizontalPodAutoscalerConfig:
      behavior: {scaleDown: {stabilizationWindowSeconds: 300}}
  triggers:
    - type: cpu
      metricType: Utilization
      metadata: {value: "70"}
    - type: prometheus
      metadata:
        serverAddress: "http://prometheus.monitoring:9090"
        # Requests per second. Series without a pod label count too.
        query: sum(rate(semel_kafka_requests_total{namespace="log",pod=~"semel-broker-[0-9]+|",api=~"OffsetCommit|OffsetFetch|TxnOffsetCommit|JoinGroup|SyncGroup|Heartbeat|ConsumerGroupHeartbeat|StreamsGroupHeartbeat|ShareGroupHeartbeat"}[1m]))
        threshold: "5000"
---
# Source: semel/templates/registry.yaml
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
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
  scaleTargetRef: {name: semel-registry}
  minReplicaCount: 2
  maxReplicaCount: 10
  advanced:
    horizontalPodAutoscalerConfig:
      behavior: {scaleDown: {stabilizationWindowSeconds: 300}}
  triggers:
    - type: cpu
      metricType: Utilization
      metadata: {value: "70"}
    - type: prometheus
      metadata:
        serverAddress: "http://prometheus.monitoring:9090"
        # Requests per second. Series without a pod label count too.
        query: sum(rate(semel_registry_requests_total{namespace="log",pod=~"semel-registry-[^-]+(-[^-]{5})?|"}[1m]))
        threshold: "1000"
---
# Source: semel/templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: "semel"
  labels:
    app.kubernetes.io/component: monitoring
    app.kubernetes.io/instance: semel
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: semel
    app.kubernetes.io/version: 0.2.0
    helm.sh/chart: semel-0.2.0
    release: prometheus
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: "semel"
      app.kubernetes.io/instance: "semel"
    matchExpressions:
      # Not the Services of clients: they lead to the same brokers.
      - {key: app.kubernetes.io/component, operator: In, values: [controller, broker, transaction-coordinator, group-coordinator, registry]}
  endpoints:
    - {port: http, interval: "15s"}
---
# Source: semel/templates/tools.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: semel-topics
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: tool
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  topics.json: |
    [
      {
        "config": {
          "retention.ms": "604800000"
        },
        "name": "orders",
        "partitions": 6,
        "replicationFactor": 3
      },
      {
        "name": "audit"
      }
    ]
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
  imagePullSecrets:
    - name: "registry"
  containers:
    - name: bank
      args: [demo, bank, --cluster, "semel:9190", --seconds, "10"]
      
      image: registry.example/semel/semel:0.1.0-rc.1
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
        - name: SEMEL_SERVER
          value: semel:9190
      volumeMounts:
        - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
        - {name: books, mountPath: /tmp}
  volumes:
    - {name: tls, secret: {secretName: "semel-tls", defaultMode: 0440}}
    - name: books
      emptyDir: {}
---
# Source: semel/templates/tools.yaml
apiVersion: batch/v1
kind: Job
metadata:
  name: semel-make-way
  labels:
    app.kubernetes.io/name: "semel"
    app.kubernetes.io/instance: "semel"
    app.kubernetes.io/component: tool
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: semel-0.2.0
  annotations:
    helm.sh/hook: pre-upgrade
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
      imagePullSecrets:
        - name: "registry"
      # A lock that would stop a node stops the sync, before anything changes.
      initContainers:
        - name: locks
          image: registry.example/semel/semel-controller:0.1.0-rc.1
          imagePullPolicy: IfNotPresent
          args: [--check-config]
          envFrom:
            - configMapRef: {name: semel-lock-nodes, optional: true}
            - configMapRef: {name: semel-lock-acls, optional: true}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          terminationMessagePolicy: FallbackToLogsOnError
      containers:
        - name: make-way
          args:
            - cluster
            - make-way
            - --yes
            - --brokers=6
            - --controllers=5
            - --rolling
            - --throttle=50000000
          
          image: registry.example/semel/semel:0.1.0-rc.1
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
            - name: SEMEL_SERVER
              value: semel:9190
          volumeMounts:
            - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
            - {name: scratch, mountPath: /tmp}
      volumes:
        - {name: tls, secret: {secretName: "semel-tls", defaultMode: 0440}}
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
      imagePullSecrets:
        - name: "registry"
      initContainers:
        - name: settle
          args:
            - cluster
            - settle
            - --yes
            - --brokers=6
            - --controllers=5
            - --controller-address=semel-controller-{id}.semel-controller.log.svc.cluster.local:9191
            - --upgrade
            - --no-rebalance
            - --throttle=50000000
          
          image: registry.example/semel/semel:0.1.0-rc.1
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
            - name: SEMEL_SERVER
              value: semel:9190
          volumeMounts:
            - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
            - {name: scratch, mountPath: /tmp}
      containers:
        - name: topics
          args: [topic, apply, --yes, /etc/semel/topics.json]
          
          image: registry.example/semel/semel:0.1.0-rc.1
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
            - name: SEMEL_SERVER
              value: semel:9190
          volumeMounts:
            - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
            - {name: topics, mountPath: /etc/semel, readOnly: true}
        - name: users
          args: [user, apply, --yes, /etc/semel]
          
          image: registry.example/semel/semel:0.1.0-rc.1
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
            - name: SEMEL_SERVER
              value: semel:9190
          volumeMounts:
            - {name: tls, mountPath: /etc/semel-tls, readOnly: true}
            - {name: users, mountPath: /etc/semel, readOnly: true}
      volumes:
        - {name: tls, secret: {secretName: "semel-tls", defaultMode: 0440}}
        - name: scratch
          emptyDir: {}
        - name: topics
          configMap: {name: semel-topics}
        - name: users
          secret: {secretName: "semel-users", defaultMode: 0440}
