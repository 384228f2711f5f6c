{{- /* One certificate serves all pods, as servers and as clients. They know each other by one name in it: coordinators have no other. */ -}}
{{- define "semel.tlsSecret" -}}
{{- if .Values.tls.secretName }}{{ .Values.tls.secretName }}{{ else if .Values.tls.issuer.name }}{{ include "semel.fullname" . }}-tls{{ end }}
{{- end }}

{{- /* Entries of a container's env, of its volumeMounts, and of a pod's volumes. Each takes a list: the chart's context, the indentation. */ -}}
{{- define "semel.tlsEnv" }}
{{- if include "semel.tlsSecret" (first .) }}
{{- "- {name: SEMEL_TLS__DIR, value: /etc/semel-tls}" | nindent (last .) }}
{{- printf "- {name: SEMEL_TLS__SERVER_NAME, value: %s.%s.svc}" (include "semel.fullname" (first .)) (first .).Release.Namespace | nindent (last .) }}
{{- end }}
{{- end }}
{{- define "semel.tlsMount" }}
{{- if include "semel.tlsSecret" (first .) }}{{ "- {name: tls, mountPath: /etc/semel-tls, readOnly: true}" | nindent (last .) }}{{ end }}
{{- end }}
{{- define "semel.tlsVolume" }}
{{- with include "semel.tlsSecret" (first .) }}{{ printf "- {name: tls, secret: {secretName: %q, defaultMode: 0440}}" . | nindent (last $) }}{{ end }}
{{- end }}

{{- define "semel.grpcProtocol" -}}
{{- include "semel.tlsSecret" . | empty | ternary "kubernetes.io/h2c" "tls" }}
{{- end }}

{{- $full := include "semel.fullname" . }}
{{- $secret := include "semel.tlsSecret" . }}
{{- if and .Values.users.secretName (not $secret) }}
{{- fail "users.secretName needs TLS, or gRPC would let in whom passwords keep out: set tls.secretName or tls.issuer.name" }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-broker" $full) }}
{{- if eq (toJson .spec.template.spec | contains "SEMEL_TLS__DIR") (empty $secret) }}
{{- fail "TLS can't be turned on or off pod by pod: with keepVolumes=true, uninstall the release and install it again" }}
{{- end }}
{{- end }}
{{- $asked := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-broker" $full) | toJson | contains "SCRAM-SHA" }}
{{- if and $asked .Values.users.required (not .Values.users.secretName) (not (hasKey .Values.broker.settings "sasl.enabled.mechanisms")) }}
{{- fail "brokers ask for passwords, and without users.secretName they would let everybody in: if that is meant, set users.required=false" }}
{{- end }}
{{- if .Values.tls.issuer.name }}
{{- $service := printf "%s.%s" $full .Release.Namespace }}
{{- $brokers := printf "*.%s" (include "semel.domain" (dict "root" . "component" "broker")) }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $full }}
  labels: {{- include "semel.labels" (dict "root" . "component" "tls") | nindent 4 }}
spec:
  secretName: {{ $secret }}
  issuerRef: {{- toYaml .Values.tls.issuer | nindent 4 }}
  commonName: {{ $full }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, server auth, client auth]
  dnsNames:
    {{- concat (list $full $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service .Values.clusterDomain) $brokers) .Values.tls.dnsNames | toYaml | nindent 4 }}
{{- end }}
