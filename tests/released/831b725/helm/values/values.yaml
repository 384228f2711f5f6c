# Every value with its default. values.schema.json refuses what is not here.

image:
  # Where the images are that scripts/images builds: semel-broker, semel-controller, semel-transaction-coordinator,
  # semel-group-coordinator and semel.
  registry: localhost
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# Of every topic that doesn't say: replicas, and how many of them must have a record before acks=all is answered.
# Default: 3 and 2, or as many as there are brokers.
replicationFactor: null
minInSyncReplicas: null
# Default: 1. This and replicationFactor come before num.partitions and default.replication.factor in any `settings`.
numPartitions: null

# Leave it to Helm, which looks. Tools that only render (helm template, Argo CD) can't: there, false for the first installation, and
# true once that serves. Then no controller can begin a second cluster, and upgrades are prepared as Helm's are.
begun: null

# The revision of the release that gets Helm 4's --force-conflicts, which the chart can't see. Any other upgrade that would end in a field
# conflict is refused before anything changes, and coordinators keep the number of `kubectl scale`.
forceConflicts: 0

# Raise the cluster's metadata.version once every pod runs this release. After that no earlier release can join: set it to false for as
# long as you may want to go back.
raiseMetadataVersion: true

controller:
  # 1, 3 or 5. They keep the metadata by Raft.
  replicas: 3
  storage:
    # May grow, if the storage class allows it; never shrinks.
    size: 2Gi
    # Default: the cluster's default class.
    storageClass: null
    # The size at the first installation, which Kubernetes makes a lost volume with. Helm looks it up; with tools that only render, set it
    # when you change `size`.
    firstSize: null
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 512Mi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}
  extraEnv: []
  extraEnvFrom: []
  extraVolumes: []
  extraVolumeMounts: []

broker:
  # More: a balance plan runs after the upgrade. Fewer: the brokers that go are emptied before it, or it is refused.
  replicas: 3
  # Kafka's broker settings by Kafka's names: {log.retention.ms: 30d, num.partitions: 6}. Each reaches the role that acts on it.
  settings: {}
  # Partitions move to new brokers after an upgrade.
  rebalance: true
  # How many bytes a second each broker may send, and take, while partitions move to new brokers or off those that go. Default: no limit.
  moveRate: null
  # Which of a pod's fields names its rack; the replicas of a partition go to different ones. Default: the zone of its node, which
  # Kubernetes tells pods from 1.35 on. Before, something else must, such as an admission webhook:
  # metadata.annotations['example.com/zone'].
  rackFrom: ""
  # How long a stopping broker waits for replicas elsewhere that are catching up.
  stopPatienceSeconds: 120
  # How long a start may take until the process answers at all. Recovery of logs is not limited: a broker that recovers is alive.
  startupSeconds: 1800
  storage:
    # May grow, if the storage class allows it; never shrinks.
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
  extraEnv: []
  extraEnvFrom: []
  extraVolumes: []
  extraVolumeMounts: []
  # Kafka clients outside of the Kubernetes cluster. They come to the one of `listeners` that is `external`. Without `listeners`, all
  # Kafka clients are told these addresses, those inside too.
  external:
    enabled: false
    # NodePort or LoadBalancer; one Service leads to any broker, for clients that begin, and each broker has its own.
    type: NodePort
    # What clients are told; {id} is the broker's number. Default for NodePort: the address of the broker's node.
    # LoadBalancer needs one, such as kafka-{id}.example.com.
    host: ""
    # Where clients begin. For NodePort the brokers have the ports after it, for LoadBalancer the same one.
    port: 31092
    # Of each Service; {id} is the broker's number, or "bootstrap" where clients begin. Such as
    # external-dns.alpha.kubernetes.io/hostname: kafka-{id}.example.com.
    annotations: {}

# Keeps nothing of its own: add and remove replicas at any time, up to one per shard (50).
transactionCoordinator:
  replicas: 2
  # Kafka's settings by Kafka's names.
  settings: {}
  autoscaling: &autoscaling
    enabled: false
    minReplicas: 2
    maxReplicas: 10
    # Percent of the CPU request.
    targetCPU: 70
    # How long fewer pods must have been enough before they become fewer.
    scaleDownAfterSeconds: 300
    # Requests a second to the shards of one pod. Needs an adapter of custom metrics that gives the rate of
    # semel_coordinator_requests_total as semel_coordinator_requests, as prometheus-adapter's default rules do.
    targetRequests: null
    # The same without such an adapter, where KEDA is installed.
    keda:
      enabled: false
      # Such as http://prometheus-operated.monitoring:9090.
      prometheus: ""
      requestsPerSecond: 5000
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 1Gi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}
  extraEnv: []
  extraEnvFrom: []
  extraVolumes: []
  extraVolumeMounts: []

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
  extraEnv: []
  extraEnvFrom: []
  extraVolumes: []
  extraVolumeMounts: []

# Where pods of one kind may stand together.
spread:
  # required: never on one node. preferred: only if there is no other (for clusters of one node).
  nodes: required
  # preferred or required: evenly over zones, as far as nodes have the label topology.kubernetes.io/zone.
  zones: preferred

# Who the pods run as.
podUser:
  # true: pods name no ids, and the cluster must give them a user and an fsGroup, as OpenShift does. Default: true on OpenShift, unless
  # an id is set here. Tools that only render must be told.
  assigned: null
  # Default: 65532.
  uid: null
  # The default of both is the uid. Volumes and Secrets belong to fsGroup.
  gid: null
  fsGroup: null

# Entries of env, envFrom, volumes and volumeMounts, as Kubernetes has them, for the nodes, the console and the toolbox. Each of these has
# the same four values for itself; there, an entry replaces one of the same name, or a mount at the same path.
extraEnv: []
# - {name: OTEL_EXPORTER_OTLP_CERTIFICATE, value: /etc/collector/ca.crt}
extraEnvFrom: []
# - secretRef: {name: collector-token}
extraVolumes: []
# - {name: collector, configMap: {name: collector-ca}}
extraVolumeMounts: []
# - {name: collector, mountPath: /etc/collector, readOnly: true}

# Made after the installation and kept as written here; partitions and replicas can be raised. What isn't listed is left alone.
topics: []
# - name: orders
#   partitions: 6
#   replicationFactor: 3
#   config: {retention.ms: "604800000"}

# The brokers' Kafka listeners. Default: one at port 9092, which has TLS with `tls`, and asks for SCRAM with `users`.
listeners: []
# - name: internal
#   port: 9092
#   # PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL. A listener with logins needs `nodes`.
#   protocol: SASL_SSL
#   # Of SCRAM-SHA-512, SCRAM-SHA-256, PLAIN (with SASL_SSL only) and OAUTHBEARER (see `oidc`).
#   mechanisms: [SCRAM-SHA-512]
# - name: external
#   port: 9094
#   protocol: SSL
#   # Whether broker.external leads here.
#   external: true
#   # Whether clients show a certificate: none, requested or required.
#   clientAuth: required
#   # Kafka's ssl.principal.mapping.rules. Default: the user is the whole subject.
#   principalMappingRules: RULE:^CN=([^,]+).*$/$1/
#   # Of a Secret with this listener's own tls.crt, tls.key and ca.crt. Default: that of `tls`.
#   tlsSecretName: semel-external

# With a Secret or an issuer, gRPC has TLS, and so has the default listener.
tls:
  # Of a Secret with tls.crt, tls.key and ca.crt. With an issuer: where that puts them, default RELEASE-tls.
  secretName: ""
  # Of cert-manager. Without `nodes`, whoever gets a certificate from it may administer the cluster.
  issuer: {name: "", kind: Issuer, group: cert-manager.io}
  # Further names that the issuer is asked for: those of broker.external.
  dnsNames: []
  # A running cluster comes to TLS by three upgrades: accept, prefer, required. The first two need `listeners`.
  mode: required

# How the pods, the chart's hooks and the toolbox prove that they are the cluster's own. With any of the first three, other gRPC callers
# are clients: they log in, and ACLs apply to them.
nodes:
  # Helm makes a secret once, and keeps it in the Secret RELEASE-node. Not with tools that only render.
  generateSecret: false
  # Of your own Secret, whose key `secret` has one secret on each line, of at least 16 bytes. The first is used, and all are accepted.
  secretName: ""
  # The subjects of the certificates that are nodes. That of tls.issuer has CN=RELEASE.
  principals: []
  # log: a caller without an identity is served as a node, with a warning. Where a cluster serves already, upgrade with that first.
  authentication: required

users:
  # Of a Secret whose keys are users and whose values their passwords. The default listener then asks for them (SCRAM). Set
  # after the installation and each upgrade; who isn't listed is left alone.
  secretName: ""
  # false: they are made, but the default listener asks nobody. Where a cluster serves already, upgrade with that first.
  required: true

# The provider whose tokens the listeners with OAUTHBEARER take. The first three are required then.
oidc:
  issuer: ""
  # A token must name one of these.
  audiences: []
  # Where the provider's keys are.
  jwksUrl: ""
  # The claim that names the user.
  userClaim: sub
  # Of a Secret whose ca.crt has the CAs that an https jwksUrl is trusted by. The images have none of their own.
  caSecretName: ""

# Kafka's access control lists, on both protocols. They need `nodes`.
acls:
  enabled: false
  # log: what they deny is logged, and served. Where a cluster serves already, upgrade with that first.
  mode: enforce
  # Principals that may do everything, such as User:admin.
  superUsers: []
  # All rules of each principal, set after the installation and each upgrade. One that is taken out of here loses its rules; those that
  # were never here are left alone.
  principals: {}
  #   User:billing:
  #     # Each rule has one of topic, group, transactionalId and `cluster: true`, and operations as `semel acl add` takes them.
  #     - {topic: orders, operations: [read]}
  #     - {group: billing-, prefixed: true, operations: [read]}
  #     - {topic: "*", operations: [write], deny: true, host: 10.2.0.0/16}

# The web console, as the Service RELEASE-console at port 9390.
console:
  enabled: false
  # How people log in: scram, oidc or both; they need `nodes`. [none]: whoever reaches it may do everything.
  login: [scram]
  # Its address in the browser, such as https://semel.example.com behind an Ingress.
  url: ""
  readOnly: false
  sessionLifetime: 8h
  # Of a Secret with tls.crt and tls.key, to serve HTTPS itself.
  httpsSecretName: ""
  # The console as a client of oidc.issuer. Its redirect URI there is `url` with /auth/callback.
  oidc:
    clientId: ""
    # Of a Secret whose key `secret` has the client's secret. Default: it is a public client.
    secretName: ""
    scope: openid
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 1Gi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}
  extraEnv: []
  extraEnvFrom: []
  extraVolumes: []
  extraVolumeMounts: []

# A pod for `kubectl exec deploy/semel-toolbox -- semel …`; its log is what happens in the cluster.
toolbox:
  enabled: true
  extraEnv: []
  extraEnvFrom: []
  extraVolumes: []
  extraVolumeMounts: []

# Also when the release is uninstalled or brokers are removed. false: with the release goes the data.
keepVolumes: true

networkPolicy:
  enabled: true
  # Who may connect as a Kafka client, as NetworkPolicy peers; nothing named: everybody.
  clients: []
  # Who may connect by gRPC beside Semel's own pods: clients and the command line `semel`. Without `acls` they may administer the cluster.
  grpcClients: []
  # Who may read metrics; nothing named: everybody.
  metrics: []
  # Who may reach the console; nothing named: everybody if it has logins, else only `kubectl port-forward`.
  console: []

telemetry:
  # In the syntax of RUST_LOG.
  logFilter: info
  logFormat: json
  # The gRPC address of an OpenTelemetry collector, for traces and metrics.
  otlpEndpoint: ""

# For the Prometheus operator and Grafana's sidecar, where they are installed.
monitoring:
  serviceMonitor: {enabled: false, interval: 15s, labels: {}}
  prometheusRule: {enabled: false, labels: {}}
  dashboards: {enabled: false, labels: {grafana_dashboard: "1"}}

# Of the Kubernetes cluster.
clusterDomain: cluster.local
# Pods listen on IPv6 and IPv4, and Services get each family that the cluster has. Needed where IPv6 is the first or the only one.
ipv6: false
