{{- /* The object store, backups and restores. With --reuse-values an earlier release's values have none of these keys. */ -}}

{{- /* How to reach the store, as YAML. */ -}}
{{- define "semel.storeSettings" -}}
{{- $store := .Values.objectStore | default dict }}
{{- range $name := list "url" "endpoint" "region" "authentication" }}
{{- with get $store $name }}
semel.object.store.{{ $name }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- if $store.credentialsSecretName }}
semel.object.store.credentials.file: /etc/semel-store-keys/credentials
{{- end }}
{{- if $store.caSecretName }}
semel.object.store.ca.file: /etc/semel-store-ca/ca.crt
{{- end }}
{{- end }}

{{- /* The same, with the settings that only brokers use. */ -}}
{{- define "semel.storageSettings" -}}
{{- include "semel.storeSettings" . }}
{{- range $name, $value := dict "semel.tiered.cache.bytes" (.Values.objectStore).cacheSize "semel.backup.interval.ms" (.Values.backup).interval "semel.backup.retention.ms" (.Values.backup).retention }}
{{- if $value }}
{{ $name }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Secrets by the name of their volume, as YAML. */ -}}
{{- define "semel.storeSecrets" -}}
{{- with (.Values.objectStore).credentialsSecretName }}
store-keys: {{ toJson . }}
{{- end }}
{{- with (.Values.objectStore).caSecretName }}
store-ca: {{ toJson . }}
{{- end }}
{{- end }}

{{- /* The rest take a component's dict. Controllers use the store only to restore. */ -}}
{{- define "semel.usesStore" -}}
{{- if or (eq .component "broker") (and (eq .component "controller") (.root.Values.restore).name) }}yes{{ end -}}
{{- end }}

{{- define "semel.storeLabels" -}}
{{- if and (include "semel.usesStore" .) (hasKey (((.root.Values.objectStore).serviceAccount).annotations | default dict) "azure.workload.identity/client-id") }}
azure.workload.identity/use: "true"
{{- end }}
{{- end }}

{{- define "semel.storeAccountName" -}}
{{- with (.root.Values.objectStore).serviceAccount }}
{{- if or .name .annotations }}{{ .name | default (printf "%s-store" (include "semel.fullname" $.root)) | quote }}{{ end }}
{{- end }}
{{- end }}

{{- define "semel.storeVolumes" -}}
{{- if include "semel.usesStore" . }}
{{- range $name, $secret := include "semel.storeSecrets" .root | fromYaml }}
- {name: {{ $name }}, secret: {secretName: {{ quote $secret }}, defaultMode: 0440}}
{{- end }}
{{- end }}
{{- end }}

{{- define "semel.storeMounts" -}}
{{- range $name, $_ := include "semel.storeSecrets" .root | fromYaml }}
- {name: {{ $name }}, mountPath: /etc/semel-{{ $name }}, readOnly: true}
{{- end }}
{{- end }}

{{- /* In a pod's spec: its service account, and the container that restores its volume. */ -}}
{{- define "semel.storePod" -}}
{{- $values := .root.Values }}
{{- with and (include "semel.usesStore" .) (include "semel.storeAccountName" .) }}
serviceAccountName: {{ . }}
{{- end }}
{{- if ($values.restore).name }}
initContainers:
  - name: restore
    image: {{ include "semel.image" (dict "root" .root "program" "semel") }}
    imagePullPolicy: {{ $values.image.pullPolicy }}
    args:
      - backup
      - restore
      - {{ print "--from=" $values.objectStore.url | toJson }}
      {{- range $name, $value := omit (merge dict $values.broker.settings (include "semel.storeSettings" .root | fromYaml)) "semel.object.store.url" }}
      {{- if hasPrefix "semel.object.store." $name }}
      - {{ printf "--set=%s=%s" $name (kindIs "string" $value | ternary $value (toJson $value)) | toJson }}
      {{- end }}
      {{- end }}
      - {{ print "--name=" $values.restore.name | toJson }}
      - {{ print "--cluster-id=" $values.restore.clusterId | toJson }}
      - --cut={{ int64 $values.restore.cut }}
      {{- if not (kindIs "invalid" $values.restore.offsetGap) }}
      - --offset-gap={{ int64 $values.restore.offsetGap }}
      {{- end }}
      {{- with $values.restore.replicationFactor }}
      - --replication-factor={{ int . }}
      {{- end }}
      {{- if $values.restore.keepRetention }}
      - --keep-retention
      {{- end }}
      - --brokers={{ until (int $values.broker.replicas) | join "," }}
      - --controllers={{ untilStep 1 (int (add1 $values.controller.replicas)) 1 | join "," }}
      - --node={{ .component }}-$(POD_INDEX)
      - --to=/var/lib/semel/{{ .component }}
    env:
      - name: POD_INDEX
        valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
      {{- include "semel.extra" (list "extraEnv" . 6) }}
    {{- with include "semel.extraEntries" (list . "extraEnvFrom" "") | fromJsonArray }}
    envFrom: {{ toJson . }}
    {{- end }}
    resources: {{- toYaml .values.resources | nindent 6 }}
    {{- include "semel.containerSecurity" .root | nindent 4 }}
    terminationMessagePolicy: FallbackToLogsOnError
    volumeMounts:
      - {name: data, mountPath: /var/lib/semel}
      {{- include "semel.extra" (list "storeMounts" . 6) }}
      {{- include "semel.extra" (list "extraVolumeMounts" . 6) }}
{{- end }}
{{- end }}
