{{- if .Values.networkPolicy.enabled }}
{{- $root := . }}
{{- $own := list (dict "podSelector" (dict "matchLabels" (dict "app.kubernetes.io/name" (include "semel.name" .) "app.kubernetes.io/instance" .Release.Name))) }}
{{- with .Values.networkPolicy }}
{{- /* By port: from whom; an empty list is everybody. Without `nodes` and `acls`, whoever reaches gRPC administers the cluster. */ -}}
{{- $grpc := concat $own .grpcClients }}
{{- $kafka := .clients | empty | ternary list (concat $own .clients) }}
{{- $labelled := list (dict "podSelector" (dict "matchLabels" (dict (include "semel.clientLabel" $root) "true"))) }}
{{- $anonymous := or .clients (include "semel.admitsAnybody" $root) | empty | ternary (concat $own $labelled) $kafka }}
{{- $withoutLogin := include "semel.listenersWithoutLogin" $root | fromJson | values }}
{{- $ports := dict "9190" $grpc "9290" .metrics }}
{{- range include "semel.listeners" $root | fromJsonArray }}
{{- $_ := set $ports (print .port) (has (print .port) $withoutLogin | ternary $anonymous $kafka) }}
{{- end }}
{{- if ($root.Values.rest).enabled }}
{{- $_ := set $ports "9490" (concat $grpc (.restClients | default list)) }}
{{- end }}
{{- $policies := list
  (dict "component" "controller" "ports" (dict "9191" $own "9291" .metrics))
  (dict "component" "broker" "ports" $ports)
  (dict "component" "transaction-coordinator" "ports" (dict "9192" $grpc "9292" .metrics))
  (dict "component" "group-coordinator" "ports" (dict "9193" $grpc "9293" .metrics))
}}
{{- if ($root.Values.schemaRegistry).enabled }}
{{- $rest := $withoutLogin | empty | ternary $kafka $anonymous }}
{{- if $rest }}{{ $rest = concat $grpc $rest | uniq }}{{ end }}
{{- if include "semel.registryBypassesLogins" $root }}{{ $rest = $grpc }}{{ end }}
{{- $policies = append $policies (dict "component" "registry" "ports" (dict "8081" $rest "9294" .metrics)) }}
{{- end }}
{{- range $policies }}
{{- $this := dict "root" $root "component" .component }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "semel.fullname" $root }}-{{ .component }}
  labels: {{- include "semel.labels" $this | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "semel.selector" $this | nindent 6 }}
  {{- with and (include "semel.usesStore" $this) $root.Values.networkPolicy.brokerEgress }}
  policyTypes: [Ingress, Egress]
  egress:
    - to: {{ toJson $own }}
    # DNS. OpenShift's listens on 5353.
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}, {port: 5353, protocol: UDP}, {port: 5353, protocol: TCP}]
    {{- toYaml . | nindent 4 }}
  {{- else }}
  policyTypes: [Ingress]
  {{- end }}
  ingress:
    {{- range $port, $from := .ports }}
    - ports: [{port: {{ $port }}}]
      {{- with $from }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
