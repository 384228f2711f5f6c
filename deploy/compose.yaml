# A cluster of separate containers on one machine: three controllers, three brokers, both coordinators, a schema registry.
#   scripts/images && for image in target/images/*.tar; do docker load -i "$image"; done
#   docker compose -f deploy/compose.yaml up --wait
# Kafka clients on this machine: localhost:19092, 19093, 19094. The registry: http://localhost:18081. The command line runs inside:
#   docker compose -f deploy/compose.yaml run --rm semel topic create orders --partitions 6
# With Prometheus (localhost:9090) and Grafana (localhost:3000): --profile monitoring.
name: semel

x-common: &common
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# Nobody logs in. The containers have a network of their own, and publish their ports only on this machine's loopback.
x-open: &open {SEMEL_SETTINGS__SEMEL_OPEN_LISTENERS: "*"}

x-controller: &controller
  <<: *common
  image: localhost/semel-controller:${SEMEL_TAG:-0.2.0}
  command: [--voters, "1=controller-1:9191,2=controller-2:9191,3=controller-3:9191", --data, /var/lib/semel/controller]

x-broker: &broker
  <<: *common
  image: localhost/semel-broker:${SEMEL_TAG:-0.2.0}
  command: [--config, /etc/semel/broker.toml]
  # A stop hands over what the broker leads, and closes its logs.
  stop_grace_period: 60s
  depends_on: [controller-1, controller-2, controller-3]

x-broker-environment: &broker-environment
  <<: *open
  SEMEL_CONTROLLERS: &controllers '["controller-1:9191", "controller-2:9191", "controller-3:9191"]'
  SEMEL_KAFKA__ADVERTISED: "localhost:{19091+id}"
  SEMEL_GRPC__ADVERTISED: "broker-{id}:9190"
  SEMEL_SETTINGS__SEMEL_SCHEMA_REGISTRY_URL: &registry http://registry:8081

services:
  controller-1: {<<: *controller, environment: {<<: *open, SEMEL_NODE_ID: 1}, volumes: ["controller-1:/var/lib/semel"]}
  controller-2: {<<: *controller, environment: {<<: *open, SEMEL_NODE_ID: 2}, volumes: ["controller-2:/var/lib/semel"]}
  controller-3: {<<: *controller, environment: {<<: *open, SEMEL_NODE_ID: 3}, volumes: ["controller-3:/var/lib/semel"]}

  broker-1:
    <<: *broker
    environment: {<<: *broker-environment, SEMEL_NODE_ID: 1, SEMEL_RACK: a}
    ports: ["127.0.0.1:19092:9092"]
    volumes: ["./broker.toml:/etc/semel/broker.toml:ro", "broker-1:/var/lib/semel"]
  broker-2:
    <<: *broker
    environment: {<<: *broker-environment, SEMEL_NODE_ID: 2, SEMEL_RACK: b}
    ports: ["127.0.0.1:19093:9092"]
    volumes: ["./broker.toml:/etc/semel/broker.toml:ro", "broker-2:/var/lib/semel"]
  broker-3:
    <<: *broker
    environment: {<<: *broker-environment, SEMEL_NODE_ID: 3, SEMEL_RACK: c}
    ports: ["127.0.0.1:19094:9092"]
    volumes: ["./broker.toml:/etc/semel/broker.toml:ro", "broker-3:/var/lib/semel"]

  transaction-coordinator:
    <<: *common
    image: localhost/semel-transaction-coordinator:${SEMEL_TAG:-0.2.0}
    command: [--config, /etc/semel/coordinator.toml]
    environment: {<<: *open, SEMEL_CONTROLLERS: *controllers, SEMEL_GRPC__ADVERTISED: "transaction-coordinator:9192"}
    volumes: ["./transaction-coordinator.toml:/etc/semel/coordinator.toml:ro", "transactions:/var/lib/semel"]
    depends_on: [broker-1, broker-2, broker-3]
  group-coordinator:
    <<: *common
    image: localhost/semel-group-coordinator:${SEMEL_TAG:-0.2.0}
    command: [--config, /etc/semel/coordinator.toml]
    environment: {<<: *open, SEMEL_CONTROLLERS: *controllers, SEMEL_GRPC__ADVERTISED: "group-coordinator:9193"}
    volumes: ["./group-coordinator.toml:/etc/semel/coordinator.toml:ro", "groups:/var/lib/semel"]
    depends_on: [broker-1, broker-2, broker-3]
  registry:
    <<: *common
    image: localhost/semel-registry:${SEMEL_TAG:-0.2.0}
    command: [--config, /etc/semel/registry.toml]
    environment: {<<: *open, SEMEL_CONTROLLERS: *controllers}
    ports: ["127.0.0.1:18081:8081"]
    volumes: ["./registry.toml:/etc/semel/registry.toml:ro"]
    depends_on: [broker-1, broker-2, broker-3]

  semel:
    <<: *common
    profiles: [tools]
    restart: "no"
    image: localhost/semel:${SEMEL_TAG:-0.2.0}
    environment: {SEMEL_SERVER: "broker-1:9190,broker-2:9190,broker-3:9190", SEMEL_REGISTRY_URL: *registry}
    tmpfs: [/tmp]

  prometheus:
    profiles: [monitoring]
    image: docker.io/prom/prometheus:latest
    ports: ["127.0.0.1:9090:9090"]
    volumes: ["./prometheus:/etc/prometheus:ro", "../helm/semel/alerts.yaml:/etc/semel/alerts.yaml:ro"]
  grafana:
    profiles: [monitoring]
    image: docker.io/grafana/grafana:latest
    ports: ["127.0.0.1:3000:3000"]
    environment: {GF_AUTH_ANONYMOUS_ENABLED: "true", GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer}
    volumes: ["./grafana/provisioning:/etc/grafana/provisioning:ro", "../helm/semel/dashboards:/var/lib/grafana/dashboards:ro"]

volumes: {controller-1: , controller-2: , controller-3: , broker-1: , broker-2: , broker-3: , transactions: , groups: }
