{{- /* _locks.tpl explains them. Helm itself deletes a lock that is no longer rendered: its upgrades have passed guards.yaml. */ -}}
{{- range include "semel.locks" . | fromJsonArray }}
{{- if ne .state "absent" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .configMap }}
  labels: {{- include "semel.labels" (dict "root" $ "component" "lock") | nindent 4 }}
  {{- if eq .state "locked" }}
  annotations:
    argocd.argoproj.io/sync-options: Prune=false{{ if $.Values.keepVolumes }},Delete=false{{ end }}
    kustomize.toolkit.fluxcd.io/prune: disabled
data:
  # No address, so the node ends with this text.
  SEMEL_HTTP__LISTEN: >-
    LOCKED: this cluster has {{ .what }}, and the chart's values have none. Restore the values; or, to turn this off, first apply {{ .way }}
  {{- end }}
{{- end }}
{{- end }}
