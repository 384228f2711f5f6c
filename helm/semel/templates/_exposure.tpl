{{- /* What may be reached without a login. Pods must listen on their addresses, so the network policy is what closes such a cluster. */ -}}

{{- /* "yes" if the release was first installed with a 0.1 chart, and its owner has not chosen since: it keeps its ports and its network
       policy. A render cannot look, but a first installation by rendering must choose (guards.yaml), so `begun` tells. */ -}}
{{- define "semel.keepsOpenPorts" -}}
{{- if kindIs "invalid" .Values.networkPolicy.open }}
{{- with lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-broker" (include "semel.fullname" .)) }}
{{- if ne (dig "metadata" "annotations" "semel/closed" "" .) "true" }}yes{{ end }}
{{- else }}
{{- if .Values.begun }}yes{{ end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* "yes" if `broker.settings` give the default listener a login that every client needs. */ -}}
{{- define "semel.settingsNeedLogin" -}}
{{- with .Values.broker.settings }}
{{- if or (get . "sasl.enabled.mechanisms") (eq (get . "ssl.client.auth" | toString) "required") }}yes{{ end }}
{{- end }}
{{- end }}

{{- /* "yes" if some listener takes a password, a token or a certificate. */ -}}
{{- define "semel.hasLogins" -}}
{{- $found := include "semel.settingsNeedLogin" . }}
{{- range include "semel.listeners" . | fromJsonArray }}{{ if or .hasLogin (ne .clientAuth "none") }}{{ $found = "yes" }}{{ end }}{{ end }}
{{- $found }}
{{- end }}

{{- /* The Kafka listeners that need no login, as a JSON object: their ports by the names that brokers know. */ -}}
{{- define "semel.listenersWithoutLogin" -}}
{{- $found := dict }}
{{- range include "semel.settingsNeedLogin" . | empty | ternary (include "semel.listeners" . | fromJsonArray) list }}
{{- if not .hasLogin }}{{ $_ := set $found ($.Values.listeners | empty | ternary .protocol (upper .name)) (print .port) }}{{ end }}
{{- end }}
{{- toJson $found }}
{{- end }}

{{- /* The value of semel.open.listeners: the user's own, and all listeners of a cluster that has no logins. */ -}}
{{- define "semel.openListeners" -}}
{{- $all := get .Values.broker.settings "semel.open.listeners" | toString | upper | nospace | splitList "," | compact }}
{{- $isChosen := or (not (include "semel.keepsOpenPorts" .)) .Values.networkPolicy.clients (eq (toString .Values.users.required) "false") }}
{{- if and $isChosen (not (include "semel.hasLogins" .)) }}
{{- /* By name too, because certificates for gRPC count as a login. */}}
{{- $all = concat $all (list "*") (include "semel.listenersWithoutLogin" . | fromJson | keys | sortAlpha) }}
{{- end }}
{{- uniq $all | join "," }}
{{- end }}

{{- /* "yes" if any source may reach the listeners that need no login. */ -}}
{{- define "semel.admitsAnybody" -}}
{{- with .Values.networkPolicy }}
{{- if or (not .enabled) (and (not .clients) (or .open (include "semel.keepsOpenPorts" $))) }}yes{{ end }}
{{- end }}
{{- end }}

{{- /* The label of the pods in the namespace that may reach those listeners by default. */ -}}
{{- define "semel.clientLabel" -}}
{{ include "semel.fullname" . }}-client
{{- end }}
