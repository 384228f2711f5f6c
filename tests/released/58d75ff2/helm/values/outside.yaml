# Kafka clients outside, each broker at a port of its own on every node.
broker:
  external: {enabled: true, type: NodePort, port: 31092}
networkPolicy:
  clients:
    - ipBlock: {cidr: 10.0.0.0/8}
    - namespaceSelector: {matchLabels: {team: payments}}
      podSelector: {matchLabels: {kafka: client}}
  grpcClients:
    - podSelector: {matchLabels: {semel: client}}
  metrics:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
