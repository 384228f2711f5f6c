# shellcheck shell=bash
# There is no Kubernetes here: each `helm install` and `helm upgrade` is rendered, so the chart checks its values.
ln -s "$SOURCE/helm" helm
cp "$BLOCKS/docs/how-to/kubernetes/for-production.yaml" production.yaml
helm() {
  local word words=()
  # Helm 3 renders, and lacks that flag.
  for word in "${@:2}"; do [[ $word == --force-conflicts ]] || words+=("$word"); done
  "$SOURCE/.tools/bin/helm" template --kube-version 1.37.0 "${words[@]}"
}
grep -hE '^helm (install|upgrade) ' "$BLOCKS"/docs/how-to/kubernetes/*.sh >"$BLOCKS/helm-commands"
run helm-commands
for text in 'storage: 500Gi' 'kind: Certificate' 'kind: PrometheusRule' 'name: semel-toolbox' 'name: semel-settle' 'name: data-semel-broker-1'; do
  grep -qF "$text" "$OUTPUT" || fail "the chart does not render $text"
done
capture helm install semel helm/semel --values production.yaml --values "$BLOCKS/docs/how-to/kubernetes/listeners.yaml"
printed 'EXTERNAL://kafka-{id}.example.com:9094'
cat >collector.yaml <<'END'
telemetry: {otlpEndpoint: "https://collector.monitoring:4317"}
extraEnv: [{name: OTEL_EXPORTER_OTLP_CERTIFICATE, value: /etc/collector/ca.crt}]
extraEnvFrom: [{secretRef: {name: collector-token}}]
extraVolumes: [{name: collector, configMap: {name: collector-ca}}]
extraVolumeMounts: [{name: collector, mountPath: /etc/collector, readOnly: true}]
END
capture helm install semel helm/semel --values collector.yaml
printed 'OTEL_EXPORTER_OTLP_CERTIFICATE'
cat >registry.yaml <<'END'
schemaRegistry:
  external: {url: "https://schemas.example.com", username: semel, passwordSecretName: schemas-login, caSecretName: schemas-ca}
END
capture helm install semel helm/semel --values registry.yaml
printed '"semel.schema.registry.url" = "https://schemas.example.com"'
capture helm install semel helm/semel --values "$BLOCKS/docs/how-to/kubernetes/backup.yaml" \
  --values "$BLOCKS/docs/how-to/kubernetes/restore-into-a-new-release.yaml"
printed '"semel.backup.interval.ms" = "1m"'
printed 'cut=1440'
