# Every kind of login, a listener for clients outside, and ACLs.
broker:
  external: {enabled: true, type: NodePort, port: 31192}
listeners:
  - {name: internal, port: 9092, protocol: SASL_SSL, mechanisms: [SCRAM-SHA-512, PLAIN]}
  - {name: external, port: 9094, protocol: SASL_SSL, mechanisms: [OAUTHBEARER], external: true, tlsSecretName: public}
  - {name: mutual, port: 9095, protocol: SSL, clientAuth: required, principalMappingRules: "RULE:^CN=([^,]+).*$/$1/,DEFAULT"}
tls: {secretName: certificate}
nodes: {secretName: node, principals: [CN=semel]}
users: {secretName: users}
mirror: {credentialsSecretName: old-kafka}
oidc:
  issuer: https://login.example.com
  audiences: [semel]
  jwksUrl: https://login.example.com/jwks
  additionalIssuers: [login.example.com]
  audienceClaim: client_id
  requiredClaims: [token_use=access, scope=semel]
  userClaim: client_id
  caSecretName: login-ca
acls:
  enabled: true
  superUsers: [User:admin, "User:CN=ops,O=Example"]
  principals:
    User:billing:
      - {topic: orders, operations: [read, describe-configs]}
      - {group: billing-, prefixed: true, operations: [read]}
      - {transactionalId: billing, operations: [write]}
      - {cluster: true, operations: [describe]}
      - {topic: "*", operations: [write], deny: true, host: 10.2.0.0/16}
    User:retired: []
console:
  enabled: true
  login: [scram, oidc]
  url: https://semel.example.com
  httpsSecretName: console-certificate
  oidc:
    clientId: console
    secretName: console-client
    authParams: [audience=semel, prompt=]
    tokenParams: ["resource=urn:semel"]
    token: access
    clientAuth: post
    logout: true
schemaRegistry: {enabled: true}
rest: {enabled: true, allowedHosts: [hooks.example.com], allowedOrigins: ["https://app.example.com"]}
