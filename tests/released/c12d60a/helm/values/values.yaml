image:
  registry: localhost
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []
replicationFactor: null
minInSyncReplicas: null
numPartitions: 1
begun: null
controller:
  replicas: 3
  storage:
    size: 2Gi
    storageClass: null
    firstSize: null
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 512Mi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}
broker:
  replicas: 3
  settings: {}
  rebalance: true
  moveRate: null
  rackFrom: ""
  stopPatienceSeconds: 120
  startupSeconds: 1800
  storage:
    size: 20Gi
    storageClass: null
    firstSize: null
  resources:
    requests: {cpu: 250m, memory: 512Mi}
    limits: {memory: 2Gi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}
  external:
    enabled: false
    type: NodePort
    host: ""
    port: 31092
    annotations: {}
transactionCoordinator:
  replicas: 2
  settings: {}
  autoscaling: &autoscaling
    enabled: false
    minReplicas: 2
    maxReplicas: 10
    targetCPU: 70
    scaleDownAfterSeconds: 300
    targetRequests: null
    keda:
      enabled: false
      prometheus: ""
      requestsPerSecond: 5000
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 1Gi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}
groupCoordinator:
  replicas: 2
  settings: {}
  autoscaling: *autoscaling
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 1Gi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}
spread:
  nodes: required
  zones: preferred
topics: []
tls:
  secretName: ""
  issuer: {name: "", kind: Issuer, group: cert-manager.io}
  dnsNames: []
users:
  secretName: ""
  required: true
toolbox:
  enabled: true
keepVolumes: true
networkPolicy:
  enabled: true
  clients: []
  grpcClients: []
  metrics: []
telemetry:
  logFilter: info
  logFormat: json
  otlpEndpoint: ""
monitoring:
  serviceMonitor: {enabled: false, interval: 15s, labels: {}}
  prometheusRule: {enabled: false, labels: {}}
  dashboards: {enabled: false, labels: {grafana_dashboard: "1"}}
clusterDomain: cluster.local
