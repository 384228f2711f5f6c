{{- /* The file of `semel acl apply`: the principals of the values and, without rules, those that have left them.
       Who was there is noted twice: by the last revision, and by the last hook that succeeded. So neither a failed upgrade, nor one
       with --no-hooks, nor a rollback makes the next upgrade forget one. */ -}}
{{- define "semel.aclsToApply" -}}
{{- $all := dict }}
{{- if (.Values.acls).enabled }}
{{- range list "acls" "acls-applied" }}
{{- range lookup "v1" "ConfigMap" $.Release.Namespace (printf "%s-%s" (include "semel.fullname" $) .) | dig "data" "principals.json" "[]" | fromJsonArray }}
{{- $_ := set $all . list }}
{{- end }}
{{- end }}
{{- range $principal, $rules := .Values.acls.principals }}
{{- $acls := list }}
{{- range $rule := $rules }}
{{- $acl := dict "resource_type" "cluster" "permission" (.deny | empty | ternary "allow" "deny") "host" (.host | default "*") }}
{{- range $key, $type := dict "topic" "topic" "group" "group" "transactionalId" "transactional_id" }}
{{- with get $rule $key }}
{{- $acl = merge (dict "resource_type" $type "name" . "pattern_type" ($rule.prefixed | empty | ternary "literal" "prefixed")) $acl }}
{{- end }}
{{- end }}
{{- range .operations }}{{ $acls = append $acls (merge (dict "operation" .) $acl) }}{{ end }}
{{- end }}
{{- $_ := set $all $principal $acls }}
{{- end }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{- with include "semel.aclsToApply" . | fromJson }}
{{- $full := include "semel.fullname" $ }}
{{- $labels := include "semel.labels" (dict "root" $ "component" "tool") }}
{{- $listed := $.Values.acls.principals | default dict | keys | sortAlpha | toJson }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $full }}-acls
  labels: {{- $labels | nindent 4 }}
data:
  principals.json: {{ toJson $listed }}
  acls.json: |
    {{- toPrettyJson . | nindent 4 }}
{{- if kindIs "invalid" $.Values.begun }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $full }}-acls-applied
  labels: {{- $labels | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    # After the job, and only if that has succeeded.
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation
data:
  principals.json: {{ toJson $listed }}
{{- end }}
{{- end }}
