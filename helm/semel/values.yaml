# All values and their defaults. values.schema.json rejects any other value.

# For `condition: semel.enabled` in a parent chart. It has no default, because a default would override the parent's tags.
# enabled: true

# Replaces the chart's name or alias in labels and object names. Do not change it after the installation.
nameOverride: ""
# The prefix of all object names, at most 39 characters. Do not change it after the installation: volumes are found by name.
# Default: RELEASE-semel, or RELEASE if that contains "semel", in lower case; an alias replaces "semel". If that is invalid or belongs to
# another Semel cluster, the chart uses a prefix that ends in a hash. Render-only tools need this value if two clusters would have the
# same prefix, and for a leading digit before Kubernetes 1.36.
fullnameOverride: ""

image:
  # The location of the images built by scripts/images: semel-broker, semel-controller, semel-transaction-coordinator,
  # semel-group-coordinator, semel-registry and semel.
  registry: localhost
  # Default: the chart's appVersion, without build metadata such as +831b725.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# The default replication factor and min.insync.replicas for topics. Default: 3 and 2, limited to the number of brokers.
# Without replicationFactor, topics get more replicas as brokers are added.
replicationFactor: null
minInSyncReplicas: null
# Default: 1. This value and replicationFactor override num.partitions and default.replication.factor in any `settings`.
numPartitions: null

# Whether the cluster already exists. Leave this unset with Helm, which detects it. With render-only tools (helm template, Argo CD), set
# it to false for the first installation and to true once the cluster is running. This prevents a controller from starting a second
# cluster, and prepares upgrades in the same way as Helm does.
begun: null

# When you use Helm 4's --force-conflicts, set this to the new release revision, because the chart cannot detect that flag. Otherwise an
# upgrade with a field conflict is rejected before anything changes, and coordinators keep the replica count set by `kubectl scale`.
forceConflicts: 0

# Raise the cluster's metadata.version once every pod runs this release. Earlier releases cannot join after that, so set it to false for
# as long as you may need to roll back.
raiseMetadataVersion: true

controller:
  # 1, 3 or 5. Controllers replicate the metadata with Raft.
  replicas: 3
  storage:
    # May grow, if the storage class allows it; never shrinks.
    size: 2Gi
    # Default: the cluster's default class.
    storageClass: null
    # The size at the first installation, which Kubernetes uses to recreate a lost volume. Helm looks it up. With render-only tools, set
    # it when you change `size`.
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
  # If you add brokers, partitions are rebalanced after the upgrade. If you remove brokers, they are drained first, and the upgrade is
  # rejected if that fails.
  replicas: 3
  # Kafka broker settings, such as {log.retention.ms: 30d, num.partitions: 6}. Each setting is passed to the role that uses it.
  settings: {}
  # Whether to move partitions to new brokers and off full disks. With false, replicas move only for a repair or a drain.
  rebalance: true
  # The bytes per second that each broker may send and receive while partitions move during scaling. Default: no limit.
  moveRate: null
  # The pod field that holds the broker's rack. A partition's replicas are spread across racks. Default: the node's zone, which pods can
  # read in Kubernetes 1.35 or later. On older versions, set a field yourself, for example with an admission webhook:
  # metadata.annotations['example.com/zone'].
  rackFrom: ""
  # How long a stopping broker waits for replicas on other brokers to catch up.
  stopPatienceSeconds: 120
  # How long a starting broker may take to respond to its first probe. Log recovery does not count towards this limit.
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
  # Access for Kafka clients outside the Kubernetes cluster. They connect to the entry in `listeners` that is `external`. Without
  # `listeners`, these addresses are advertised to all Kafka clients, including those inside the cluster. If an upgrade changes the
  # external listener's port, each broker is unreachable from outside until its pod is replaced. The listener needs a login, unless
  # networkPolicy.clients or networkPolicy.open is set.
  external:
    enabled: false
    # NodePort or LoadBalancer. The chart creates one bootstrap Service and one Service for each broker.
    type: NodePort
    # The advertised host name; {id} is the broker's id. Default for NodePort: the address of the broker's node. Required for
    # LoadBalancer, for example kafka-{id}.example.com.
    host: ""
    # The bootstrap port. With NodePort, the brokers use the following ports. With LoadBalancer, they use the same port.
    port: 31092
    # Annotations for each Service; {id} is the broker's id, or "bootstrap" for the bootstrap Service. For example:
    # external-dns.alpha.kubernetes.io/hostname: kafka-{id}.example.com.
    annotations: {}

# Coordinators are stateless. You can add and remove replicas at any time, up to one per shard (50).
transactionCoordinator:
  replicas: 2
  # Settings, with the same names as in Kafka.
  settings: {}
  # Before an upgrade or rollback that disables this, delete the autoscaler, or it may change the replica count once more.
  autoscaling: &autoscaling
    enabled: false
    minReplicas: 2
    maxReplicas: 10
    # Percent of the CPU request.
    targetCPU: 70
    # How long the load must stay low before the autoscaler removes pods.
    scaleDownAfterSeconds: 300
    # Target requests per second for each pod. Needs a custom metrics adapter that exposes the rate of
    # semel_coordinator_requests_total as semel_coordinator_requests, as prometheus-adapter's default rules do.
    targetRequests: null
    # Scales on the request rate with KEDA instead of an adapter. KEDA must be installed.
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

# The brokers' HTTP API for publishing and reading records, at port 9490 of the Service RELEASE. See also networkPolicy.restClients.
rest:
  enabled: false
  # The public DNS names under which it is reached without TLS, such as that of an Ingress.
  allowedHosts: []
  # The origins of the web pages that may call it (CORS), such as https://app.example.com.
  allowedOrigins: []

# The object store for tiered topics and backups.
objectStore:
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://ACCOUNT/CONTAINER/PREFIX, or file:///DIRECTORY on a ReadWriteMany volume in extraVolumes.
  url: ""
  # The server's URL, such as http://minio:9000. Default: the cloud provider's own.
  endpoint: ""
  region: ""
  # A Secret whose key `credentials` holds the credentials file. Changes to its content need no restart.
  credentialsSecretName: ""
  # Instead of that Secret: workload-identity, instance-metadata, or keys for environment variables from extraEnvFrom.
  authentication: ""
  # A Secret whose ca.crt has the CAs to trust for the store and its token service. The images include no CA certificates, so for a
  # public cloud use your system's CA bundle.
  caSecretName: ""
  # The brokers' service account. With annotations, the chart creates it (default name: RELEASE-store). Otherwise it must exist.
  serviceAccount: {name: "", annotations: {}}
  # The space on each broker's volume for downloaded records. Default: 1GiB.
  cacheSize: ""

# Continuous backup to the object store.
backup:
  # The time between cuts, such as 1m. Default: no backups.
  interval: ""
  # How long cuts are kept. Default: 7d.
  retention: ""

# Fills a new release's volumes from a backup in the object store. Remove these values as soon as the cluster is running.
restore:
  # It determines the new cluster id, so use a different name for each restore.
  name: ""
  # The backup's cluster id and cut number, from `semel backup list`.
  clusterId: ""
  cut: null
  # --offset-gap and --keep-retention of `semel backup restore`. With null, the gap has its default.
  offsetGap: null
  keepRetention: false
  # Of all restored topics. With 0, each keeps its own, up to the number of brokers. Set 3 if you restore fewer than three brokers onto
  # three or more, or minInSyncReplicas rejects writes while a broker restarts.
  replicationFactor: 0

# Mirrors, which copy topics from another cluster.
mirror:
  # A Secret with a key NAME.properties for each `semel mirror create --credentials NAME`, and the certificates that those files refer
  # to. Only brokers mount it, and changes to its content need no restart. The images have no CAs, so include the source's.
  credentialsSecretName: ""

# The schema registry, as the Service RELEASE-registry at port 8081. Brokers validate records with it, and the console decodes them.
schemaRegistry:
  enabled: false
  # The topic that stores the schemas. If another registry writes to _schemas in this cluster, choose a different name.
  topic: _schemas
  replicas: 2
  # As for the coordinators. targetRequests needs the rate of semel_registry_requests_total as semel_registry_requests.
  autoscaling:
    enabled: false
    minReplicas: 2
    maxReplicas: 10
    targetCPU: 70
    scaleDownAfterSeconds: 300
    targetRequests: null
    keda: {enabled: false, prometheus: "", requestsPerSecond: 1000}
  # The host names of web pages that may call the registry.
  allowedHosts: []
  # Another registry for the brokers and the console. They use it even if `enabled` is true, so to move to Semel's registry, set
  # `enabled`, import the schemas, and then remove `external`.
  external:
    # One or more URLs, separated by commas.
    url: ""
    # A user or API key. All users of the console share its rights.
    username: ""
    # A Secret whose key `password` holds that user's password.
    passwordSecretName: ""
    # A Secret whose ca.crt has the CAs to trust for an https URL. The images include no CA certificates.
    caSecretName: ""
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

# How pods of the same role are spread across nodes and zones.
spread:
  # required: pods never share a node. preferred: they share a node only if necessary, as in a single-node cluster.
  nodes: required
  # preferred or required. Spreads pods evenly across zones, using the node label topology.kubernetes.io/zone.
  zones: preferred

# The user and group that the pods run as.
podUser:
  # If true, pods specify no ids, and the cluster must assign a user and an fsGroup, as OpenShift does. Default: true on OpenShift, unless
  # an id is set here. With render-only tools, set it explicitly.
  assigned: null
  # Default: 65532.
  uid: null
  # The default of both is the uid. Volumes and Secrets belong to fsGroup.
  gid: null
  fsGroup: null

# Extra Kubernetes env, envFrom, volumes and volumeMounts entries for the nodes, the console and the toolbox. Each component also has its
# own four values, whose entries replace those with the same name or mount path. The chart rejects names and paths that it uses itself,
# and variables that configure addresses or security. It cannot check variables that come from extraEnvFrom.
extraEnv: []
# - {name: OTEL_EXPORTER_OTLP_CERTIFICATE, value: /etc/collector/ca.crt}
extraEnvFrom: []
# - secretRef: {name: collector-token}
extraVolumes: []
# - {name: collector, configMap: {name: collector-ca}}
extraVolumeMounts: []
# - {name: collector, mountPath: /etc/collector, readOnly: true}

# Topics to create after the installation and to keep in sync with this list. You can increase their partitions and replicas. Topics that
# are not listed are left unchanged. The list is not applied while `restore` is set.
topics: []
# - name: orders
#   partitions: 6
#   replicationFactor: 3
#   config: {retention.ms: "604800000"}

# The brokers' Kafka listeners. Default: one listener on port 9092, with TLS if `tls` is set and SCRAM if `users` is set.
listeners: []
# - name: internal
#   port: 9092
#   # PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL. A listener with logins needs `nodes`.
#   protocol: SASL_SSL
#   # Any of SCRAM-SHA-512, SCRAM-SHA-256, PLAIN (with SASL_SSL only) and OAUTHBEARER (see `oidc`).
#   mechanisms: [SCRAM-SHA-512]
# - name: external
#   port: 9094
#   protocol: SSL
#   # Whether broker.external exposes this listener.
#   external: true
#   # Whether clients present a certificate: none, requested or required.
#   clientAuth: required
#   # Kafka's ssl.principal.mapping.rules. Default: the user is the whole subject.
#   principalMappingRules: RULE:^CN=([^,]+).*$/$1/
#   # A Secret with this listener's own tls.crt, tls.key and ca.crt. Default: the Secret from `tls`.
#   tlsSecretName: semel-external

# Setting a Secret or an issuer enables TLS for gRPC and for the default listener.
tls:
  # A Secret with tls.crt, tls.key and ca.crt. With an issuer, the Secret that it writes to (default: RELEASE-tls).
  secretName: ""
  # A cert-manager issuer. Without `nodes`, any client with a certificate from this issuer can administer the cluster.
  issuer: {name: "", kind: Issuer, group: cert-manager.io}
  # Additional names for the issued certificate, such as the host names of broker.external.
  dnsNames: []
  # To enable TLS in a running cluster, upgrade three times: accept, prefer, required. The first two modes need `listeners`.
  mode: required

# Node authentication for the pods, the chart's hooks and the toolbox. If generateSecret, secretName or principals is set, all other gRPC
# callers are treated as clients: they log in, and ACLs apply to them.
nodes:
  # Helm generates a secret once and stores it in the Secret RELEASE-node. This does not work with render-only tools.
  generateSecret: false
  # Your own Secret. Its key `secret` holds one secret per line, each at least 16 bytes long. Nodes authenticate with the first and accept
  # any of them.
  secretName: ""
  # The certificate subjects that identify nodes. The certificate from tls.issuer has CN=RELEASE.
  principals: []
  # With log, a caller without an identity is treated as a node, and a warning is logged. In a running cluster, upgrade with log first.
  authentication: required

users:
  # A Secret that maps user names to passwords. The default listener then requires SCRAM. It needs `nodes`. The users are updated after the
  # installation and each upgrade. Removing one from the Secret deletes it. Users that were never listed are left unchanged.
  secretName: ""
  # If false, the users are created, but the default listener requires no login. In a running cluster, upgrade with false first.
  required: true

# The identity provider for listeners with OAUTHBEARER, which require issuer, audiences and jwksUrl.
oidc:
  issuer: ""
  # A token must have one of these audiences.
  audiences: []
  # The URL of the provider's signing keys.
  jwksUrl: ""
  # The claim that contains the user name.
  userClaim: sub
  # Other accepted issuers that use the same keys.
  additionalIssuers: []
  # The claim to compare with `audiences`, if it is not aud.
  audienceClaim: ""
  # Claims that every token must have, such as [token_use=access].
  requiredClaims: []
  # A Secret whose ca.crt has the CAs to trust for an https jwksUrl. The images include no CA certificates.
  caSecretName: ""

# Kafka ACLs, which apply to both the Kafka protocol and gRPC. They need `nodes`.
acls:
  enabled: false
  # With log, requests that ACLs deny are logged but still allowed. In a running cluster, upgrade with log first.
  mode: enforce
  # Principals with full access, such as User:admin.
  superUsers: []
  # The complete rules of each principal, applied after the installation and each upgrade. Removing a principal from this map deletes its
  # rules. Principals that were never listed are left unchanged.
  principals: {}
  #   User:billing:
  #     # Each rule has one of topic, group, transactionalId and `cluster: true`, and operations as `semel acl add` takes them.
  #     - {topic: orders, operations: [read]}
  #     - {group: billing-, prefixed: true, operations: [read]}
  #     - {topic: "*", operations: [write], deny: true, host: 10.2.0.0/16}

# The web console, as the Service RELEASE-console at port 9390.
console:
  enabled: false
  # Login methods: scram, oidc or both. They need `nodes`. With [none], anyone who can reach the console has full access.
  login: [scram]
  # The console's public URL, such as https://semel.example.com behind an Ingress.
  url: ""
  readOnly: false
  sessionLifetime: 8h
  # A Secret with tls.crt and tls.key. If set, the console serves HTTPS.
  httpsSecretName: ""
  # The console's client registration at oidc.issuer. The redirect URI is `url` followed by /auth/callback.
  oidc:
    clientId: ""
    # A Secret whose key `secret` holds the client secret. If unset, the console is a public client.
    secretName: ""
    scope: openid
    # Extra parameters for the authorization request and for token requests, such as [audience=semel].
    authParams: []
    tokenParams: []
    # Set this to id to send the ID token to the cluster instead of the access token.
    token: ""
    # How to send the client secret: basic or post. If unset, the console chooses.
    clientAuth: ""
    # If true, logging out also ends the user's session at the provider.
    logout: false
    # The URL to open at logout, for a provider without a standard logout endpoint.
    logoutUrl: ""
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

# A CronJob that gives a broker or controller a new volume when the Kubernetes node with its local volume has been deleted. It needs
# cluster-wide rights to list nodes and to change PersistentVolumes.
volumeReplacement:
  enabled: false
  schedule: "*/2 * * * *"
  # How long a pod must have waited for its node.
  afterSeconds: 300

# A pod for `kubectl exec deploy/semel-toolbox -- semel …`. Its log shows cluster events.
toolbox:
  enabled: true
  extraEnv: []
  extraEnvFrom: []
  extraVolumes: []
  extraVolumeMounts: []

# Keep the volumes when the release is uninstalled or brokers are removed. If false, uninstalling the release deletes the data.
keepVolumes: true

networkPolicy:
  enabled: true
  # NetworkPolicy peers that may connect as Kafka clients, and to the schema registry. With an empty list, any source may reach a listener
  # that needs a login, and `open` decides about the others.
  clients: []
  # Who may connect without a login if `clients` is empty. true: any source. false: pods in this namespace with the label
  # RELEASE-client=true. Default: false, but true in a release that was first installed with a 0.1 chart. With render-only tools, set it.
  open: null
  # Peers other than Semel's pods that may use gRPC, such as clients and the `semel` CLI. Without `acls`, they can administer the cluster.
  grpcClients: []
  # Peers that may use the HTTP API, in addition to Semel's pods and grpcClients.
  restClients: []
  # Peers that may read metrics. An empty list allows all.
  metrics: []
  # Peers that may reach the console. An empty list allows all if the console requires a login, and otherwise only `kubectl port-forward`.
  console: []
  # NetworkPolicy egress rules. If there are any, brokers can reach only Semel's pods, DNS and these destinations, so include the object
  # store, mirrors' sources, the identity provider and the collector. They also apply to controllers during a restore.
  brokerEgress: []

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

# The Kubernetes cluster's DNS domain.
clusterDomain: cluster.local
# Pods listen on IPv6 and IPv4, and Services use every IP family of the cluster. Required if IPv6 is the primary or only family.
ipv6: false
