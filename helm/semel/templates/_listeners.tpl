{{- /* The brokers' Kafka listeners as a JSON list: `listeners` with every key filled in, or the default listener. */ -}}
{{- define "semel.listeners" -}}
{{- $default := dict "name" "default" "port" 9092 "protocol" (include "semel.tlsSecret" . | empty | ternary "PLAINTEXT" "SSL") }}
{{- if and .Values.users.secretName .Values.users.required }}
{{- $_ := set $default "protocol" (include "semel.tlsSecret" . | empty | ternary "SASL_PLAINTEXT" "SASL_SSL") }}
{{- $_ := set $default "mechanisms" (list "SCRAM-SHA-512" "SCRAM-SHA-256") }}
{{- end }}
{{- $all := list }}
{{- range .Values.listeners | default (list $default) }}
{{- $one := merge (deepCopy .) (dict "mechanisms" list "external" false "clientAuth" "none") }}
{{- /* Services find a port by its name, which so stays the same while pods are replaced. */}}
{{- $_ := set $one "portName" (eq (int .port) 9092 | ternary "kafka" (printf "kafka-%d" (int .port))) }}
{{- $_ := set $one "hasLogin" (or (hasPrefix "SASL" .protocol) (eq $one.clientAuth "required")) }}
{{- $all = append $all $one }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{- /* The listener that broker.external leads to, as JSON. */ -}}
{{- define "semel.externalListener" -}}
{{- $all := include "semel.listeners" . | fromJsonArray }}
{{- $found := first $all }}
{{- range $all }}{{ if .external }}{{ $found = . }}{{ end }}{{ end }}
{{- toJson $found }}
{{- end }}

{{- /* For a variable of the broker's container, in which Kubernetes replaces $(HOST_IP). */ -}}
{{- define "semel.externalAddress" -}}
{{- with .Values.broker.external -}}
{{ .host | default "$(HOST_IP)" }}:{{ eq .type "NodePort" | ternary (printf "{%v+id}" (add1 .port)) (print .port) }}
{{- end }}
{{- end }}

{{- define "semel.advertisedListeners" -}}
{{- $inside := printf "%s-broker-{id}.%s" (include "semel.fullname" .) (include "semel.domain" (dict "root" . "component" "broker")) }}
{{- $all := list }}
{{- range include "semel.listeners" . | fromJsonArray }}
{{- $all = append $all (printf "%s://%s" (upper .name) (.external | ternary (include "semel.externalAddress" $) (printf "%s:%v" $inside .port))) }}
{{- end }}
{{- join "," $all }}
{{- end }}

{{- /* The brokers' settings for listeners and logins, as YAML. */ -}}
{{- define "semel.listenerSettings" -}}
{{- $all := include "semel.listeners" . | fromJsonArray }}
{{- if .Values.listeners }}
{{- $bound := list }}
{{- $protocols := list }}
{{- range $all }}
{{- $bound = append $bound (printf "%s://%s:%v" (upper .name) (include "semel.anyHost" $) .port) }}
{{- $protocols = append $protocols (printf "%s:%s" (upper .name) .protocol) }}
{{- if .mechanisms }}
listener.name.{{ .name }}.sasl.enabled.mechanisms: {{ join "," .mechanisms }}
{{- end }}
{{- if ne .clientAuth "none" }}
listener.name.{{ .name }}.ssl.client.auth: {{ .clientAuth }}
{{- end }}
{{- if .principalMappingRules }}
listener.name.{{ .name }}.ssl.principal.mapping.rules: {{ toJson .principalMappingRules }}
{{- end }}
{{- if .tlsSecretName }}
listener.name.{{ .name }}.semel.tls.dir: /etc/semel-listener-{{ .name }}
{{- end }}
{{- end }}
listeners: {{ join "," $bound | toJson }}
listener.security.protocol.map: {{ join "," $protocols | toJson }}
{{- else if (first $all).mechanisms }}
sasl.enabled.mechanisms: {{ join "," (first $all).mechanisms }}
{{- end }}
{{- if (.Values.oidc).jwksUrl }}
{{- with .Values.oidc }}
sasl.oauthbearer.jwks.endpoint.url: {{ toJson .jwksUrl }}
sasl.oauthbearer.expected.issuer: {{ toJson .issuer }}
sasl.oauthbearer.expected.audience: {{ join "," .audiences | toJson }}
sasl.oauthbearer.sub.claim.name: {{ .userClaim | default "sub" | toJson }}
{{- with .additionalIssuers }}
semel.oauthbearer.additional.issuers: {{ join "," . | toJson }}
{{- end }}
{{- with .audienceClaim }}
semel.oauthbearer.audience.claim.name: {{ toJson . }}
{{- end }}
{{- with .requiredClaims }}
semel.oauthbearer.required.claims: {{ join "," . | toJson }}
{{- end }}
{{- if .caSecretName }}
semel.oauthbearer.jwks.ca.file: /etc/semel-oidc/ca.crt
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* The Secrets that only brokers mount, as YAML: by the volume's name, which is at /etc/semel-NAME. */ -}}
{{- define "semel.brokerSecrets" -}}
{{- range .Values.listeners }}
{{- if .tlsSecretName }}
listener-{{ .name }}: {{ toJson .tlsSecretName }}
{{- end }}
{{- end }}
{{- with (.Values.mirror).credentialsSecretName }}
mirror: {{ toJson . }}
{{- end }}
{{- with (.Values.oidc).caSecretName }}
oidc: {{ toJson . }}
{{- end }}
{{- end }}
