{{- /* The user's own variables and volumes: those of the top level, and those of a component, which win by name. Each `semel.extra*`
       takes a component's dict. With --reuse-values an earlier release's values have none of these keys. */ -}}

{{- /* One of the four lists as JSON. Takes a list: the component's dict, the value's name, and the key that tells entries apart. */ -}}
{{- define "semel.extraEntries" -}}
{{- $this := first . }}
{{- $key := last . }}
{{- $own := get $this.values (index . 1) | default list }}
{{- $replaced := list }}
{{- range $own }}{{ $replaced = append $replaced (get . $key) }}{{ end }}
{{- $all := list }}
{{- range get $this.root.Values (index . 1) | default list }}
{{- if not (and $key (has (get . $key) $replaced)) }}{{ $all = append $all . }}{{ end }}
{{- end }}
{{- concat $all $own | default list | toJson }}
{{- end }}

{{- /* Entries of a container's env. They come last, so that they may refer to the chart's. */ -}}
{{- define "semel.extraEnv" -}}
{{- $seen := list }}
{{- range include "semel.extraEntries" (list . "extraEnv" "name") | fromJsonArray }}
{{- /* These would pass guards.yaml and the locks, or contradict the Services. */}}
{{- $isTaken := regexMatch (join "|" (list "^(POD_NAME|POD_IP|HOST_IP|SEMEL_(SERVER|RACK|CONTROLLERS|LOG_DIRS|DATA|TOPIC|REGISTRY_URL))$" "^SEMEL_(TLS|NODE_|REST_|(KAFKA|GRPC|HTTP)_+(LISTEN|ADVERTISED))"
  "^SEMEL_SETTINGS_+(AUTHORIZER_|SUPER_USERS|(ADVERTISED_)?LISTENER|SASL_ENABLED_|SSL_CLIENT_AUTH|SEMEL_(ACL_MODE|TLS_|NODE_))")) (upper .name) }}
{{- if $isTaken }}{{ fail (printf "extraEnv of the %s must not have %s: the chart sets it from other values" $.component .name) }}{{ end }}
{{- if has .name $seen }}{{ fail (printf "extraEnv of the %s has %s twice" $.component .name) }}{{ end }}
{{- $seen = append $seen .name }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- /* A container's envFrom. The locks come last, and so win. */ -}}
{{- define "semel.envFrom" -}}
{{- $entries := "" }}
{{- range include "semel.extraEntries" (list . "extraEnvFrom" "") | fromJsonArray }}{{ $entries = printf "%s\n- %s" $entries (toJson .) }}{{ end }}
{{- with print $entries (include "semel.lockEnvFrom" .) }}
envFrom: {{- trim . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "semel.extraVolumes" -}}
{{- $seen := list }}
{{- if and (eq .component "broker") (.root.Values.mirror).credentialsSecretName }}{{ $seen = append $seen "mirror" }}{{ end }}
{{- range $name, $_ := include "semel.storeSecrets" .root | fromYaml }}{{ $seen = append $seen $name }}{{ end }}
{{- range include "semel.extraEntries" (list . "extraVolumes" "name") | fromJsonArray }}
{{- if or (has .name $seen) (regexMatch "^(config|data|checkpoints|scratch|tls|node|https|oidc|oidc-client|schemas-ca|schemas-login|listener-.*)$" .name) }}
{{- fail (printf "extraVolumes of the %s: the name %s is taken" $.component .name) }}
{{- end }}
{{- $seen = append $seen .name }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "semel.extraVolumeMounts" -}}
{{- $volumes := list }}
{{- range include "semel.extraEntries" (list . "extraVolumes" "name") | fromJsonArray }}{{ $volumes = append $volumes .name }}{{ end }}
{{- $seen := eq .component "toolbox" | ternary (list "/tmp") list }}
{{- if and (eq .component "broker") (.root.Values.mirror).credentialsSecretName }}{{ $seen = append $seen "/etc/semel-mirror" }}{{ end }}
{{- range $name, $_ := include "semel.storeSecrets" .root | fromYaml }}{{ $seen = append $seen (print "/etc/semel-" $name) }}{{ end }}
{{- range include "semel.extraEntries" (list . "extraVolumeMounts" "mountPath") | fromJsonArray }}
{{- if not (has .name $volumes) }}{{ fail (printf "extraVolumeMounts of the %s: extraVolumes has no %s" $.component .name) }}{{ end }}
{{- if or (has (clean .mountPath) $seen) (regexMatch "^/etc/semel(-(tls|node|https|oidc|oidc-client|schemas-ca|schemas-login|listener-[^/]*))?(/|$)|^/var/lib/semel(/(broker|controller)(/.*)?)?$" (clean .mountPath)) }}
{{- fail (printf "extraVolumeMounts of the %s: the path %s is taken" $.component .mountPath) }}
{{- end }}
{{- $seen = append $seen (clean .mountPath) }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- /* One of the above, indented, or nothing. Takes a list: its name, the component's dict, the indentation. */ -}}
{{- define "semel.extra" -}}
{{- with include (print "semel." (first .)) (index . 1) | trim }}{{ nindent (last $) . }}{{ end }}
{{- end }}
