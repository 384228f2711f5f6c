# What is off by default, on.
image: {registry: registry.example/semel, tag: 0.1.0-rc.1, pullSecrets: [registry]}
replicationFactor: 3
minInSyncReplicas: 1
begun: true
controller: {replicas: 5, storage: {size: 4Gi, storageClass: fast}}
broker:
  replicas: 6
  settings: {log.retention.ms: 2592000000, min.insync.replicas: "2", auto.create.topics.enable: false}
  rebalance: false
  moveRate: 50000000
  rackFrom: metadata.annotations['example.com/zone']
  storage: {size: 1Ti, storageClass: fast, firstSize: 100Gi}
  nodeSelector: {pool: storage}
  tolerations: [{key: pool, value: storage, effect: NoSchedule}]
  priorityClassName: high
  podAnnotations: {example/note: "1"}
  external:
    enabled: true
    type: LoadBalancer
    host: kafka-{id}.example.com
    port: 9094
    annotations: {external-dns.alpha.kubernetes.io/hostname: "kafka-{id}.example.com"}
volumeReplacement: {enabled: true}
transactionCoordinator:
  autoscaling: {enabled: true, maxReplicas: 20, targetRequests: 5000}
groupCoordinator:
  settings: {offsets.retention.minutes: "20160"}
  autoscaling: {keda: {enabled: true, prometheus: "http://prometheus.monitoring:9090"}}
schemaRegistry:
  enabled: true
  topic: semel-schemas
  allowedHosts: [ui.example.com]
  autoscaling: {keda: {enabled: true, prometheus: "http://prometheus.monitoring:9090"}}
  external: {url: "https://schemas.example.com", username: semel, passwordSecretName: schemas-login, caSecretName: schemas-ca}
objectStore:
  url: s3://example-semel/production
  region: eu-west-1
  authentication: workload-identity
  caSecretName: store-ca
  serviceAccount: {annotations: {eks.amazonaws.com/role-arn: "arn:aws:iam::111122223333:role/semel"}}
  cacheSize: 10GiB
backup: {interval: 1m, retention: 30d}
spread: {zones: required}
topics:
  - {name: orders, partitions: 6, replicationFactor: 3, config: {retention.ms: "604800000"}}
  - {name: audit}
tls: {issuer: {name: semel-authority}, dnsNames: ["*.example.com"]}
users: {secretName: semel-users}
toolbox: {enabled: false}
keepVolumes: false
networkPolicy: {enabled: false}
telemetry: {logFilter: "info,semel_partition=debug", otlpEndpoint: "http://collector:4317"}
monitoring:
  serviceMonitor: {enabled: true, labels: {release: prometheus}}
  prometheusRule: {enabled: true}
  dashboards: {enabled: true}
