# IPv6, ids that the cluster assigns, and the user's own variables and volumes.
ipv6: true
podUser: {assigned: true}
extraEnv:
  - {name: OTEL_EXPORTER_OTLP_CERTIFICATE, value: /etc/collector/ca.crt}
  - {name: OTEL_TRACES_SAMPLER, value: always_off}
extraEnvFrom:
  - secretRef: {name: collector-token}
extraVolumes:
  - {name: collector, configMap: {name: collector-ca}}
extraVolumeMounts:
  - {name: collector, mountPath: /etc/collector, readOnly: true}
broker:
  external: {enabled: true, port: 31392}
  extraEnv:
    - {name: OTEL_TRACES_SAMPLER, value: always_on}
    - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
    - {name: OTEL_RESOURCE_ATTRIBUTES, value: "k8s.node.name=$(NODE_NAME),note={{ text }}"}
toolbox:
  extraVolumes:
    - {name: exports, persistentVolumeClaim: {claimName: exports}}
  extraVolumeMounts:
    - {name: exports, mountPath: /exports}
networkPolicy: {open: true}
console: {enabled: true, login: [none]}
schemaRegistry: {enabled: true}
