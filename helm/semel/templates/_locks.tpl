{{- /* Locks keep a secured cluster closed where guards.yaml can't look at it: under `helm template`, and so under Argo CD.

       Each protection that the values name has a ConfigMap, its lock, which is not pruned. While the protection is enforced, the lock
       has a variable that no node starts with. Only pods whose values do not name the protection read the lock, so these do not start,
       and the rollout stops at the first. Values that name a weaker step empty the lock. */ -}}

{{- /* The locks as a JSON list, each with its state: locked, released or absent. */ -}}
{{- define "semel.locks" -}}
{{- $hasLogin := include "semel.settingsNeedLogin" . | empty | not }}
{{- range include "semel.listeners" . | fromJsonArray }}{{ $hasLogin = or $hasLogin .hasLogin }}{{ end }}
{{- $logins := $hasLogin | ternary "required" (and (not (empty .Values.users.required)) (not .Values.listeners) | ternary "off" "optional") }}
{{- /* Without `tls`, a listener's own certificate is all that keeps its port from plain text. */}}
{{- $listenerTls := and (eq (include "semel.tlsStep" .) "off") (not .Values.listeners) | ternary "off" "optional" }}
{{- range .Values.listeners }}{{ if and .tlsSecretName (eq (include "semel.tlsStep" $) "off") }}{{ $listenerTls = "required" }}{{ end }}{{ end }}
{{- $nodes := list "controller" "broker" "transaction-coordinator" "group-coordinator" "registry" }}
{{- $all := list
  (dict "name" "tls" "step" (include "semel.tlsStep" .) "what" "TLS" "way" "tls.mode=prefer, then accept" "of" $nodes)
  (dict "name" "nodes" "step" (include "semel.nodeStep" .) "what" "a node identity" "way" "nodes.authentication=log" "of" $nodes)
  (dict "name" "acls" "step" (include "semel.aclStep" .) "what" "ACLs" "way" "acls.mode=log" "of" (list "controller" "broker"))
  (dict "name" "logins" "step" $logins "what" "logins" "way" "users.required=false" "of" (list "broker"))
  (dict "name" "listener-tls" "step" $listenerTls "what" "a listener with TLS" "way" "listeners without it" "of" (list "broker"))
}}
{{- range $all }}
{{- $_ := set . "state" (get (dict "off" "absent" "required" "locked" "enforce" "locked") .step | default "released") }}
{{- $_ := set . "configMap" (printf "%s-lock-%s" (include "semel.fullname" $) .name) }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{- /* Entries of a container's envFrom: the locks that stop it. A hook stands for all components, as the broker does. */ -}}
{{- define "semel.lockEnvFrom" -}}
{{- range include "semel.locks" .root | fromJsonArray }}
{{- if and (eq .state "absent") (has $.component .of) }}
- configMapRef: {name: {{ .configMap }}, optional: true}
{{- end }}
{{- end }}
{{- end }}

{{- /* A pod of the last render that is made again would get the next render's file. So a component's ConfigMap has a key for each
       protection that its values name, and a pod mounts it only if it has the keys of those that the pod enforces. */ -}}
{{- define "semel.protectionKeys" -}}
{{- range include "semel.locks" .root | fromJsonArray }}
{{- if and (ne .state "absent") (has $.component .of) }}
  has-{{ .name }}: "yes"
{{- end }}
{{- end }}
{{- end }}

{{- /* The source of a component's volume `config`. Takes a list: the component's dict, and the name of its file. */ -}}
{{- define "semel.configVolume" -}}
{{- $this := first . }}
{{- $keys := list }}
{{- range include "semel.locks" $this.root | fromJsonArray }}
{{- if and (eq .state "locked") (has $this.component .of) }}{{ $keys = append $keys (print "has-" .name) }}{{ end }}
{{- end -}}
configMap:
  name: {{ include "semel.fullname" $this.root }}-{{ $this.component }}
  {{- if $keys }}
  items:
    {{- range prepend $keys (last .) }}
    - {key: {{ . }}, path: {{ . }}}
    {{- end }}
  {{- end }}
{{- end }}
