{{- /* Renders nothing. Volumes are found by name, so an upgrade that changes the prefix would replace the cluster with an empty one, and
       with keepVolumes=false delete its data. In a parent chart, a new alias or nameOverride looks like one more cluster, and passes. */ -}}
{{- $full := include "semel.fullname" . }}
{{- /* Only an upgrade to an unused prefix lists StatefulSets, so no other one needs that right. */}}
{{- if and .Release.IsUpgrade (not (include "semel.prefixOwner" (list . $full))) }}
{{- $own := dict "app.kubernetes.io/instance" .Release.Name "app.kubernetes.io/component" "controller" }}
{{- if contains "/charts/" .Template.BasePath }}{{ $_ := set $own "app.kubernetes.io/name" (include "semel.name" .) }}{{ end }}
{{- range lookup "apps/v1" "StatefulSet" .Release.Namespace "" | dig "items" list }}
{{- $labels := dig "spec" "selector" "matchLabels" dict . }}
{{- if deepEqual $labels (merge (deepCopy $own) $labels) }}
{{- fail (printf "this upgrade would replace the cluster %s with an empty one named %s, because volumes are found by name: restore the previous nameOverride and fullnameOverride, or uninstall the release first" (trimSuffix "-controller" .metadata.name) $full) }}
{{- end }}
{{- end }}
{{- end }}
