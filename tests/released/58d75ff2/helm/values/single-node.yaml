# One of each, for a laptop's cluster.
controller: {replicas: 1}
broker: {replicas: 1}
transactionCoordinator: {replicas: 1}
groupCoordinator: {replicas: 1}
spread: {nodes: preferred}
console: {enabled: true, login: [none], readOnly: true}
