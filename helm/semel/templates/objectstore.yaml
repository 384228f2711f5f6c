{{- $store := .Values.objectStore | default dict }}
{{- $restore := .Values.restore | default dict }}
{{- $url := $store.url | default "" }}
{{- $this := dict "root" . "component" "broker" }}
{{- $settings := include "semel.storageSettings" . | fromYaml }}
{{- if and (not $url) (or $settings $restore.name (include "semel.storeAccountName" $this)) }}
{{- fail "the values in objectStore, backup and restore need objectStore.url" }}
{{- end }}
{{- range $name, $_ := $settings }}
{{- if hasKey ($.Values.broker.settings | default dict) $name }}{{ fail (printf "remove %s from broker.settings: objectStore or backup sets it" $name) }}{{ end }}
{{- end }}
{{- if hasPrefix "file://" $url }}
{{- if gt (include "semel.storeSettings" . | fromYaml | len) 1 }}{{ fail "a file:// objectStore.url takes no endpoint, region, authentication or Secrets" }}{{ end }}
{{- range $component := list "broker" "controller" }}
{{- $pod := dict "root" $ "component" $component "values" (get $.Values $component) }}
{{- $isMounted := false }}
{{- range include "semel.extraEntries" (list $pod "extraVolumeMounts" "mountPath") | fromJsonArray }}
{{- if hasPrefix (printf "file://%s/" (clean .mountPath)) (print $url "/") }}{{ $isMounted = true }}{{ end }}
{{- end }}
{{- if and (include "semel.usesStore" $pod) (not $isMounted) }}
{{- fail (printf "objectStore.url is not on a shared volume: mount one with %s.extraVolumes and extraVolumeMounts" $component) }}
{{- end }}
{{- end }}
{{- else if $url }}
{{- if and (not $store.caSecretName) (not (hasPrefix "http://" ($store.endpoint | default ""))) }}
{{- fail "the images have no CAs: set objectStore.caSecretName" }}
{{- end }}
{{- if eq (empty $store.credentialsSecretName) (empty $store.authentication) }}
{{- if ne ($store.authentication | default "") "keys" }}{{ fail "set either objectStore.credentialsSecretName or objectStore.authentication" }}{{ end }}
{{- end }}
{{- end }}
{{- if values $restore | compact }}
{{- if not (and $restore.name $restore.clusterId $restore.cut) }}
{{- fail "a restore needs restore.name, restore.clusterId and restore.cut, so that every pod restores the same cut" }}
{{- end }}
{{- $brokers := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-broker" (include "semel.fullname" .)) }}
{{- $isRestoring := dig "spec" "template" "spec" "initContainers" list $brokers }}
{{- if or .Values.begun (and $brokers (or (not $isRestoring) (eq (dig "status" "readyReplicas" 0 $brokers | int) (int $brokers.spec.replicas)))) }}
{{- fail "the cluster already exists, and restore is only for a new release: remove the restore values" }}
{{- end }}
{{- end }}
{{- with ($store.serviceAccount).annotations }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "semel.storeAccountName" $this }}
  labels: {{- include "semel.labels" $this | nindent 4 }}
  annotations: {{- toYaml . | nindent 4 }}
automountServiceAccountToken: false
{{- end }}
