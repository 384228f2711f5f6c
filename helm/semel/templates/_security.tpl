{{- /* TLS, node identity and ACLs, as settings and mounts. With --reuse-values an earlier release's values have none of the keys
       `nodes`, `acls`, `oidc`, `listeners` and `tls.mode`, so each is read with a default. */ -}}

{{- /* One certificate serves all pods, as servers and as clients. They know each other by one name in it: coordinators have no other. */ -}}
{{- define "semel.tlsSecret" -}}
{{- if .Values.tls.secretName }}{{ .Values.tls.secretName }}{{ else if .Values.tls.issuer.name }}{{ include "semel.fullname" . }}-tls{{ end }}
{{- end }}

{{- define "semel.nodeSecret" -}}
{{- with .Values.nodes }}{{ if .secretName }}{{ .secretName }}{{ else if .generateSecret }}{{ include "semel.fullname" $ }}-node{{ end }}{{ end }}
{{- end }}

{{- /* How far each is turned on: off, or its mode. */ -}}
{{- define "semel.tlsStep" -}}
{{- if include "semel.tlsSecret" . }}{{ .Values.tls.mode | default "required" }}{{ else }}off{{ end }}
{{- end }}
{{- define "semel.nodeStep" -}}
{{- if or (include "semel.nodeSecret" .) (.Values.nodes).principals }}{{ .Values.nodes.authentication | default "required" }}{{ else }}off{{ end }}
{{- end }}
{{- define "semel.aclStep" -}}
{{- if (.Values.acls).enabled }}{{ .Values.acls.mode | default "enforce" }}{{ else }}off{{ end }}
{{- end }}

{{- /* Settings of every role, as YAML. */ -}}
{{- define "semel.nodeSettings" -}}
{{- with include "semel.openListeners" . }}
semel.open.listeners: {{ toJson . }}
{{- end }}
{{- if has (include "semel.tlsStep" .) (list "accept" "prefer") }}
semel.tls.mode: {{ .Values.tls.mode }}
{{- end }}
{{- if include "semel.nodeSecret" . }}
semel.node.secret.file: /etc/semel-node/secret
{{- end }}
{{- with (.Values.nodes).principals }}
semel.node.principals: {{ join ";" . | toJson }}
{{- end }}
{{- if ne (include "semel.nodeStep" .) "off" }}
semel.node.authentication: {{ include "semel.nodeStep" . }}
{{- end }}
{{- end }}

{{- /* Settings of controllers and brokers, as YAML. The first file that has the authorizer turns ACLs on, so each has the mode too. */ -}}
{{- define "semel.aclSettings" -}}
{{- if ne (include "semel.aclStep" .) "off" }}
authorizer.class.name: org.apache.kafka.metadata.authorizer.StandardAuthorizer
semel.acl.mode: {{ include "semel.aclStep" . }}
{{- with .Values.acls.superUsers }}
super.users: {{ join ";" . | toJson }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Entries of a container's env, of its volumeMounts, and of a pod's volumes. Each takes a list: the chart's context, the indentation. */ -}}
{{- define "semel.tlsEnv" }}
{{- if include "semel.tlsSecret" (first .) }}
{{- "- {name: SEMEL_TLS__DIR, value: /etc/semel-tls}" | nindent (last .) }}
{{- printf "- {name: SEMEL_TLS__SERVER_NAME, value: %s.%s.svc}" (include "semel.fullname" (first .)) (first .).Release.Namespace | nindent (last .) }}
{{- end }}
{{- end }}
{{- define "semel.secretMounts" }}
{{- if include "semel.tlsSecret" (first .) }}{{ "- {name: tls, mountPath: /etc/semel-tls, readOnly: true}" | nindent (last .) }}{{ end }}
{{- if include "semel.nodeSecret" (first .) }}{{ "- {name: node, mountPath: /etc/semel-node, readOnly: true}" | nindent (last .) }}{{ end }}
{{- end }}
{{- define "semel.secretVolumes" }}
{{- with include "semel.tlsSecret" (first .) }}{{ printf "- {name: tls, secret: {secretName: %q, defaultMode: 0440}}" . | nindent (last $) }}{{ end }}
{{- with include "semel.nodeSecret" (first .) }}{{ printf "- {name: node, secret: {secretName: %q, defaultMode: 0440}}" . | nindent (last $) }}{{ end }}
{{- end }}

{{- define "semel.grpcProtocol" -}}
{{- has (include "semel.tlsStep" .) (list "off" "accept") | ternary "kubernetes.io/h2c" "tls" }}
{{- end }}
