{{- /* Renders nothing. Refuses security values that contradict each other, then upgrades that would open or stop a running cluster. */ -}}
{{- $full := include "semel.fullname" . }}
{{- $tls := include "semel.tlsStep" . }}
{{- $node := include "semel.nodeStep" . }}
{{- $acl := include "semel.aclStep" . }}
{{- $nodes := .Values.nodes | default dict }}
{{- $oidc := .Values.oidc | default dict }}
{{- $identify := "set nodes.generateSecret, nodes.secretName or nodes.principals" }}

{{- if and (eq $tls "off") (ne (.Values.tls.mode | default "required") "required") }}
{{- fail "tls.mode needs a certificate: set tls.secretName or tls.issuer.name" }}
{{- end }}
{{- if and (has $tls (list "accept" "prefer")) (not .Values.listeners) }}
{{- fail (printf "tls.mode is %s, but the default listener would require TLS immediately: set listeners, including one for clients that do not use TLS yet" $tls) }}
{{- end }}
{{- if and .Values.users.secretName (ne $tls "required") (eq $node "off") }}
{{- fail (printf "users.secretName needs a node identity, or clients could bypass passwords through gRPC: %s" $identify) }}
{{- end }}

{{- if and $nodes.generateSecret $nodes.secretName }}
{{- fail "set nodes.generateSecret or nodes.secretName, not both" }}
{{- end }}
{{- if and $nodes.generateSecret (not (kindIs "invalid" .Values.begun)) }}
{{- fail "nodes.generateSecret would generate another secret at each render: with `begun`, set nodes.secretName" }}
{{- end }}
{{- if and $nodes.principals (eq $tls "off") }}
{{- fail "nodes.principals needs a certificate: set tls.secretName or tls.issuer.name" }}
{{- end }}
{{- if and $nodes.principals (ne $tls "required") (not (include "semel.nodeSecret" .)) }}
{{- fail "nodes.principals alone needs tls.mode=required: a node that connects in plaintext presents no certificate" }}
{{- end }}
{{- if and (eq $node "off") (eq ($nodes.authentication | default "required") "log") }}
{{- fail (printf "nodes.authentication needs a node identity: %s" $identify) }}
{{- end }}

{{- if and (ne $acl "off") (ne $node "required") }}
{{- fail (printf "acls.enabled needs nodes.authentication=required and a node identity, or gRPC clients could bypass every ACL: %s" $identify) }}
{{- end }}
{{- if and (eq $acl "off") (or (.Values.acls).principals (.Values.acls).superUsers) }}
{{- fail "acls.principals and acls.superUsers would protect nothing: set acls.enabled=true, or remove them" }}
{{- end }}

{{- $ports := list "9190" "9290" }}
{{- if ($.Values.rest).enabled }}{{ $ports = append $ports "9490" }}{{ end }}
{{- $names := list "grpc" "controller" }}
{{- $mechanisms := list }}
{{- $outside := 0 }}
{{- $isAnyOpen := false }}
{{- range .Values.listeners | empty | ternary list (include "semel.listeners" . | fromJsonArray) }}
{{- $hasTls := hasSuffix "SSL" .protocol }}
{{- $wrong := "" }}
{{- if has .name $names }}{{ $wrong = "its name is taken" }}
{{- else if has (print .port) $ports }}{{ $wrong = printf "port %v is taken" .port }}
{{- else if and (hasPrefix "SASL" .protocol) (not .mechanisms) }}{{ $wrong = printf "%s needs mechanisms" .protocol }}
{{- else if and .mechanisms (not (hasPrefix "SASL" .protocol)) }}{{ $wrong = printf "%s does not use SASL mechanisms: use SASL_SSL or SASL_PLAINTEXT" .protocol }}
{{- else if and (has "PLAIN" .mechanisms) (not $hasTls) }}{{ $wrong = "PLAIN sends the password, so it needs SASL_SSL" }}
{{- else if and (not $hasTls) (or (ne .clientAuth "none") .principalMappingRules .tlsSecretName) }}{{ $wrong = printf "%s has no certificates: use SSL or SASL_SSL" .protocol }}
{{- else if and $hasTls (eq $tls "off") (not .tlsSecretName) }}{{ $wrong = printf "%s needs a certificate: set tls.secretName, tls.issuer.name or its tlsSecretName" .protocol }}
{{- else if and (or .mechanisms (ne .clientAuth "none")) (eq $node "off") }}{{ $wrong = printf "gRPC clients could bypass its logins: %s" $identify }}
{{- else if and .hasLogin (not $.Values.users.required) }}{{ $wrong = "it requires a login, but users.required is false" }}
{{- else if and .external (not $.Values.broker.external.enabled) }}{{ $wrong = "it is external: set broker.external.enabled=true" }}
{{- end }}
{{- if $wrong }}{{ fail (printf "listener %s: %s" .name $wrong) }}{{ end }}
{{- $names = append $names .name }}
{{- $ports = append $ports (print .port) }}
{{- $mechanisms = concat $mechanisms .mechanisms }}
{{- if not .hasLogin }}{{ $isAnyOpen = true }}{{ end }}
{{- if .external }}{{ $outside = add1 $outside }}{{ end }}
{{- end }}
{{- if and .Values.listeners .Values.broker.external.enabled (ne (int $outside) 1) }}
{{- fail (printf "broker.external needs exactly one external listener, and %d have external: true" (int $outside)) }}
{{- end }}
{{- if and .Values.listeners (not $isAnyOpen) (not $mechanisms) (ne $tls "required") (not (hasKey .Values.broker.settings "listener.name.grpc.sasl.enabled.mechanisms")) }}
{{- fail "every listener requires a certificate, but gRPC would accept clients without one: set tls.secretName or tls.issuer.name, with tls.mode=required" }}
{{- end }}
{{- if has "OAUTHBEARER" $mechanisms }}
{{- if not (and $oidc.issuer $oidc.audiences $oidc.jwksUrl) }}
{{- fail "OAUTHBEARER needs oidc.issuer, oidc.audiences and oidc.jwksUrl" }}
{{- end }}
{{- if and (hasPrefix "https:" $oidc.jwksUrl) (not $oidc.caSecretName) }}
{{- fail "the images have no CAs to verify oidc.jwksUrl: set oidc.caSecretName" }}
{{- end }}
{{- else if or $oidc.issuer $oidc.audiences $oidc.jwksUrl $oidc.caSecretName $oidc.additionalIssuers $oidc.audienceClaim $oidc.requiredClaims }}
{{- fail "oidc is set, but no listener accepts tokens: add the mechanism OAUTHBEARER to a listener" }}
{{- end }}

{{- /* A node would refuse to start with these. */}}
{{- $withoutLogin := include "semel.listenersWithoutLogin" . | fromJson }}
{{- $declared := include "semel.openListeners" . | splitList "," }}
{{- $isMigrating := or (has $tls (list "accept" "prefer")) (eq $node "log") }}
{{- if and (include "semel.hasLogins" .) (not $isMigrating) (not (include "semel.keepsOpenPorts" .)) }}
{{- if and (eq $node "off") (not (has "GRPC" $declared)) }}
{{- fail (printf "clients must log in, but gRPC is a way around that: %s" $identify) }}
{{- end }}
{{- range $name, $_ := $withoutLogin }}
{{- if not (has $name $declared) }}
{{- fail (printf "clients must log in, but listener %s is a way around that: give it a login, or add %s to semel.open.listeners in broker.settings" $name $name) }}
{{- end }}
{{- end }}
{{- end }}

{{- $policy := .Values.networkPolicy }}
{{- if and $policy.open $policy.clients }}
{{- fail "networkPolicy.open admits any source, and networkPolicy.clients only some: set one of them" }}
{{- end }}
{{- if not (or $policy.open (and $policy.enabled $policy.clients) (include "semel.keepsOpenPorts" .)) }}
{{- if and .Values.broker.external.enabled (has (print (include "semel.externalListener" . | fromJson).port) (values $withoutLogin)) }}
{{- fail "broker.external would serve clients without a login: set users.secretName and `nodes`, or name the clients in networkPolicy.clients, or set networkPolicy.open=true" }}
{{- end }}
{{- if and $withoutLogin (kindIs "invalid" $policy.open) (not (kindIs "invalid" .Values.begun)) }}
{{- fail "clients need no login, and a render cannot tell later that this release was installed closed: with `begun`, set networkPolicy.open to false or true" }}
{{- end }}
{{- end }}

{{- /* In `settings` these would pass the guards above, or win over what the values say. */}}
{{- $owners := dict "authorizer.class.name" "acls.enabled" "semel.acl.mode" "acls.mode" "semel.tls.mode" "tls.mode"
  "semel.node.secret.file" "nodes" "semel.node.principals" "nodes" "semel.node.authentication" "nodes" }}
{{- if include "semel.registryUrl" . }}
{{- range list "url" "ca.file" "username" "password.file" }}{{ $_ := set $owners (print "semel.schema.registry." .) "schemaRegistry.external" }}{{ end }}
{{- end }}
{{- if (.Values.mirror).credentialsSecretName }}{{ $_ := set $owners "semel.mirror.credentials.dir" "mirror.credentialsSecretName" }}{{ end }}
{{- if ne $acl "off" }}{{ $_ := set $owners "super.users" "acls.superUsers" }}{{ end }}
{{- if .Values.listeners }}
{{- range concat (list "advertised.listeners" "sasl.enabled.mechanisms" "ssl.client.auth") (include "semel.listenerSettings" . | fromYaml | keys) }}
{{- $_ := set $owners . (contains "oauthbearer" . | ternary "oidc" "listeners") }}
{{- end }}
{{- end }}
{{- range $role := list "broker" "transactionCoordinator" "groupCoordinator" }}
{{- range $name, $_ := (get $.Values $role).settings }}
{{- with get $owners (lower $name) }}{{ fail (printf "%s.settings must not have %s: use the value %s" $role $name .) }}{{ end }}
{{- end }}
{{- end }}

{{- /* What runs, by the brokers' file and pods. */}}
{{- $file := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-broker" $full) | dig "data" "broker.toml" "" }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-broker" $full) }}
{{- $was := dict "semel.tls.mode" (toJson .spec.template.spec | contains "SEMEL_TLS__DIR" | ternary "required" "off") "semel.node.authentication" "off" "semel.acl.mode" "off" }}
{{- range $name := keys $was }}
{{- with regexFind (printf "%q = \"[a-z]+" $name) $file }}{{ $_ := set $was $name (splitList "\"" . | last) }}{{ end }}
{{- end }}
{{- $isChanged := false }}
{{- range list
  (dict "what" "TLS" "value" "tls.mode" "from" (get $was "semel.tls.mode") "to" $tls "steps" (dict "off" 0 "accept" 1 "prefer" 2 "required" 3) "order" "off, accept, prefer, required")
  (dict "what" "node identity" "value" "nodes.authentication" "from" (get $was "semel.node.authentication") "to" $node "steps" (dict "off" 0 "log" 1 "required" 2) "order" "off, log, required")
  (dict "what" "ACLs" "value" "acls.mode" "from" (get $was "semel.acl.mode") "to" $acl "steps" (dict "off" 0 "log" 1 "enforce" 2) "order" "off, log, enforce")
}}
{{- $distance := sub (get .steps .to) (get .steps .from) }}
{{- if or (gt $distance 1) (lt $distance -1) }}
{{- fail (printf "%s can't go from %s to %s in one rolling upgrade: if you intend this change, take one step with each upgrade, using %s (%s)" .what .from .to .value .order) }}
{{- end }}
{{- if $distance }}{{ $isChanged = true }}{{ end }}
{{- end }}
{{- if $isChanged }}
{{- range $component, $kind := dict "broker" "StatefulSet" "controller" "StatefulSet" "transaction-coordinator" "Deployment" "group-coordinator" "Deployment" "registry" "Deployment" }}
{{- $status := lookup "apps/v1" $kind $.Release.Namespace (printf "%s-%s" $full $component) | dig "status" dict }}
{{- if lt (dig "updatedReplicas" 0 $status | int) (dig "replicas" 0 $status | int) }}
{{- fail (printf "the last upgrade has not replaced every %s yet, and the next step needs that: wait for it, or helm rollback" $component) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- if .Values.listeners }}
{{- if and (contains "[kafka]" $file) (ne (int (first .Values.listeners).port) 9092) }}
{{- fail "while brokers are replaced, the default listener's clients are sent to the first entry in listeners: give that listener port 9092" }}
{{- end }}
{{- else }}
{{- if and (contains "\"listener.security.protocol.map\" =" $file) (not (hasKey .Values.broker.settings "listener.security.protocol.map")) }}
{{- fail "brokers have listeners, and replacing them with the default listener could allow unauthenticated access: keep listeners in the values" }}
{{- end }}
{{- if and (contains "SCRAM-SHA" $file) .Values.users.required (not .Values.users.secretName) (not (hasKey .Values.broker.settings "sasl.enabled.mechanisms")) }}
{{- fail "brokers ask for passwords, and without users.secretName they would allow unauthenticated access: if you intend this, set users.required=false" }}
{{- end }}
{{- end }}
