# A new release from a backup.
objectStore: {url: "s3://semel", endpoint: "http://minio:9000", credentialsSecretName: store-keys}
restore: {name: drill, clusterId: MkU3OEVBNTcwNTJENDM2Qg, cut: 1234567, offsetGap: 1000000}
# Not rendered during a restore.
topics: [{name: orders, partitions: 1, config: {retention.ms: 1d}}]
networkPolicy:
  brokerEgress: [{to: [{podSelector: {matchLabels: {app: minio}}}], ports: [{port: 9000}]}]
