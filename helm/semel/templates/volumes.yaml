{{- /* With --reuse-values an earlier release's values have no such key. */}}
{{- if (.Values.volumeReplacement).enabled }}
{{- $full := include "semel.fullname" . }}
{{- $name := printf "%s-volumes" $full }}
{{- $tool := dict "root" . "component" "tool" }}
{{- $pods := list }}
{{- range until (int .Values.broker.replicas) }}{{ $pods = append $pods (printf "%s-broker-%d" $full .) }}{{ end }}
{{- range until (int .Values.controller.replicas) }}{{ $pods = append $pods (printf "%s-controller-%d" $full (add1 .)) }}{{ end }}
{{- $claims := list }}
{{- range $pods }}{{ $claims = append $claims (print "data-" .) }}{{ end }}
{{- /* Releases of one name in different namespaces must not share these. */}}
{{- $roles := dict "Role" $name "ClusterRole" (printf "%s-%s" $name (sha256sum .Release.Namespace | trunc 8)) }}
{{- $rules := dict
  "Role" (list
    (dict "resources" (list "pods") "resourceNames" $pods "verbs" (list "get" "delete"))
    (dict "resources" (list "persistentvolumeclaims") "resourceNames" $claims "verbs" (list "get" "patch" "delete")))
  "ClusterRole" (list
    (dict "resources" (list "nodes") "verbs" (list "list"))
    (dict "resources" (list "persistentvolumes") "verbs" (list "get" "patch")))
}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "semel.labels" $tool | nindent 4 }}
{{- range $kind, $role := $roles }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ $role }}
  labels: {{- include "semel.labels" $tool | nindent 4 }}
rules:
  {{- range get $rules $kind }}
  - {{ set . "apiGroups" (list "") | toJson }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ $role }}
  labels: {{- include "semel.labels" $tool | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $role }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote $.Release.Namespace }}}
{{- end }}
---
# Gives a broker or controller a new volume when the Kubernetes node with its local volume is gone.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  labels: {{- include "semel.labels" $tool | nindent 4 }}
spec:
  schedule: {{ .Values.volumeReplacement.schedule | default "*/2 * * * *" | quote }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 0
      activeDeadlineSeconds: 300
      template:
        metadata:
          labels: {{- include "semel.labels" $tool | nindent 12 }}
        spec:
          serviceAccountName: {{ $name }}
          {{- include "semel.toolPod" $tool | replace "automountServiceAccountToken: false" "automountServiceAccountToken: true" | nindent 10 }}
          containers:
            - name: replace-volumes
              args:
                - auto-reassign
                - replace-volumes
                - --name={{ $full }}
                - --brokers={{ .Values.broker.replicas }}
                - --broker-size={{ .Values.broker.storage.size }}
                - --controllers={{ .Values.controller.replicas }}
                - --controller-size={{ .Values.controller.storage.size }}
                - --after={{ dig "afterSeconds" 300 .Values.volumeReplacement | int }}
              {{- include "semel.tool" . | nindent 14 }}
              volumeMounts:
                {{- include "semel.secretMounts" (list $ 16) }}
                - {name: scratch, mountPath: /tmp}
          volumes:
            {{- include "semel.secretVolumes" (list $ 12) }}
            - name: scratch
              emptyDir: {}
{{- end }}
