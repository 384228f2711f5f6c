{{- /* Labels, addresses and parts of pods. Each `semel.*` for a component takes a dict: root (the chart's context), component, and its values. */ -}}

{{- define "semel.selector" -}}
app.kubernetes.io/name: {{ include "semel.name" .root | quote }}
app.kubernetes.io/instance: {{ .root.Release.Name | quote }}
app.kubernetes.io/component: {{ .component }}
{{- end }}

{{- define "semel.labels" -}}
{{ include "semel.selector" . }}
app.kubernetes.io/version: {{ include "semel.labelValue" .root.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .root.Release.Service }}
helm.sh/chart: {{ include "semel.labelValue" (printf "%s-%s" .root.Chart.Name .root.Chart.Version) }}
{{- end }}

{{- /* An image tag cannot contain a plus sign, and build metadata does not make a different version. */ -}}
{{- define "semel.image" -}}
{{ .root.Values.image.registry }}/{{ .program }}:{{ .root.Values.image.tag | default (splitList "+" .root.Chart.AppVersion | first) }}
{{- end }}

{{- /* The suffix of a pod's name in DNS, by its headless Service. */ -}}
{{- define "semel.domain" -}}
{{ include "semel.fullname" .root }}-{{ .component }}.{{ .root.Release.Namespace }}.svc.{{ .root.Values.clusterDomain }}
{{- end }}

{{- define "semel.controllerAddress" -}}
{{ include "semel.fullname" .root }}-controller-{{ .id }}.{{ include "semel.domain" (dict "root" .root "component" "controller") }}:9191
{{- end }}

{{- /* All addresses of a pod. A socket on [::] takes IPv4 too, but a kernel without IPv6 has none. */ -}}
{{- define "semel.anyHost" -}}
{{- if .Values.ipv6 }}[::]{{ else }}0.0.0.0{{ end -}}
{{- end }}

{{- /* TOML tables for listeners whose default is IPv4. Takes a list: the chart's context, and the ports by table. */ -}}
{{- define "semel.listenOnIpv6" -}}
{{- if (first .).Values.ipv6 }}
{{- range $table, $port := last . }}

[{{ $table }}]
listen = "[::]:{{ $port }}"
{{- end }}
{{- end }}
{{- end }}

{{- /* In a Service's spec. */ -}}
{{- define "semel.ipFamilies" -}}
{{- if .Values.ipv6 }}
  ipFamilyPolicy: PreferDualStack
{{- end }}
{{- end }}

{{- /* A TOML list of all controllers. */ -}}
{{- define "semel.controllers" -}}
{{- $root := . -}}
{{- $all := list -}}
{{- range $id := untilStep 1 (int (add1 .Values.controller.replicas)) 1 -}}
{{- $all = append $all (include "semel.controllerAddress" (dict "root" $root "id" $id) | quote) -}}
{{- end -}}
[{{ join ", " $all }}]
{{- end }}

{{- /* How many controllers begin the cluster: as many as the first installation had, and 0 once it has begun, which is noted for good:
       a controller is ready only then. Who has no disk any more joins the others, and can't begin a second cluster. */ -}}
{{- define "semel.founders" -}}
{{- $name := printf "%s-controller" (include "semel.fullname" .) -}}
{{- $noted := lookup "v1" "ConfigMap" .Release.Namespace $name | dig "metadata" "annotations" "semel/founders" .Values.controller.replicas -}}
{{- $ready := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "status" "readyReplicas" 0 -}}
{{- if or .Values.begun $ready }}0{{ else }}{{ $noted }}{{ end -}}
{{- end }}

{{- /* Kubernetes copies a node's zone to its pods from 1.35 on; before, something else must say where a broker is. */ -}}
{{- define "semel.knowsZones" -}}
{{- if or .Values.broker.rackFrom (semverCompare ">=1.35.0-0" .Capabilities.KubeVersion.Version) }}yes{{ end -}}
{{- end }}

{{- /* A cluster-wide setting from any role's `settings`, or nothing. Takes the root and the name. */ -}}
{{- define "semel.setting" -}}
{{- $values := (first .).Values }}
{{- $all := merge dict $values.broker.settings ($values.transactionCoordinator.settings | default dict) ($values.groupCoordinator.settings | default dict) }}
{{- get $all (last .) | toString | trim | replace "_" "" -}}
{{- end }}

{{- define "semel.numPartitions" -}}
{{- .Values.numPartitions | default (include "semel.setting" (list . "num.partitions") | int) | default 1 -}}
{{- end }}

{{- define "semel.replicationFactor" -}}
{{- .Values.replicationFactor | default (min 3 .Values.broker.replicas) -}}
{{- end }}

{{- /* Of new topics; empty if nobody chose one, so that they grow with the cluster. minInSyncReplicas does not follow the setting: it counts for the topics that exist, too. */ -}}
{{- define "semel.defaultReplicationFactor" -}}
{{- $asked := include "semel.setting" (list . "default.replication.factor") | int }}
{{- .Values.replicationFactor | default (min $asked .Values.broker.replicas) | default "" -}}
{{- end }}

{{- define "semel.minInSyncReplicas" -}}
{{- .Values.minInSyncReplicas | default (max 1 (sub (int (include "semel.replicationFactor" .)) 1)) -}}
{{- end }}

{{- define "semel.telemetry" -}}
[telemetry]
log-filter = {{ .Values.telemetry.logFilter | toJson }}
log-format = {{ .Values.telemetry.logFormat | toJson }}
{{- with .Values.telemetry.otlpEndpoint }}
otlp-endpoint = {{ . | toJson }}
{{- end }}
{{- end }}

{{- define "semel.settings" -}}
[settings]
{{- range $name, $value := . }}
{{ $name | toJson }} = {{ if kindIs "string" $value }}{{ $value | toJson }}{{ else }}{{ $value | toJson | quote }}{{ end }}
{{- end }}
{{- end }}

{{- /* What every pod has: the restricted pod security standard, and no way into Kubernetes. */ -}}
{{- define "semel.podSecurity" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- /* OpenShift gives each namespace a range of ids, and refuses a pod that asks for another. */}}
  {{- $user := .Values.podUser | default dict }}
  {{- $hasIds := without (list $user.uid $user.gid $user.fsGroup) nil | empty | not }}
  {{- if and $user.assigned $hasIds }}{{ fail "podUser.assigned leaves the ids to the cluster: remove podUser.uid, gid and fsGroup" }}{{ end }}
  {{- if not (kindIs "bool" $user.assigned | ternary $user.assigned (and (not $hasIds) (.Capabilities.APIVersions.Has "security.openshift.io/v1"))) }}
  {{- $uid := $user.uid | default 65532 }}
  runAsUser: {{ int64 $uid }}
  runAsGroup: {{ kindIs "invalid" $user.gid | ternary $uid $user.gid | int64 }}
  fsGroup: {{ kindIs "invalid" $user.fsGroup | ternary $uid $user.fsGroup | int64 }}
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "semel.containerSecurity" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- /* Where a component's pods may run. */ -}}
{{- define "semel.placement" -}}
affinity:
  podAntiAffinity:
    {{- if eq .root.Values.spread.nodes "required" }}
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels: {{- include "semel.selector" . | nindent 12 }}
    {{- else }}
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- include "semel.selector" . | nindent 14 }}
    {{- end }}
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: {{ eq .root.Values.spread.zones "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
    labelSelector:
      matchLabels: {{- include "semel.selector" . | nindent 8 }}
{{- with .values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .values.priorityClassName }}
priorityClassName: {{ . | quote }}
{{- end }}
{{- end }}

{{- /* A process that recovers answers /livez: only one that is stuck or has failed is restarted. */ -}}
{{- define "semel.probes" -}}
startupProbe:
  httpGet: {path: /livez, port: http}
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: {{ div (int .startupSeconds) 2 }}
livenessProbe:
  httpGet: {path: /livez, port: http}
  periodSeconds: 10
  timeoutSeconds: 10
  failureThreshold: 6
readinessProbe:
  httpGet: {path: /readyz, port: http}
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: 3
{{- end }}

{{- /* Made by the chart and not by the StatefulSet, whose template can't be changed: so a volume grows with the value. */ -}}
{{- define "semel.volumes" -}}
{{- $this := . -}}
{{- range $id := untilStep (int .first) (int (add .first .values.replicas)) 1 }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ include "semel.fullname" $this.root }}-{{ $this.component }}-{{ $id }}
  labels: {{- include "semel.selector" $this | nindent 4 }}
  {{- if $this.root.Values.keepVolumes }}
  annotations:
    helm.sh/resource-policy: keep
    # Argo CD heeds Helm's word when the application goes, but not when only the claim does.
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
  {{- end }}
spec: {{- include "semel.claim" (dict "storage" $this.values.storage "size" $this.values.storage.size) | nindent 2 }}
{{- end }}
{{- end }}

{{- define "semel.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .storage.storageClass }}
{{- /* A value of two quotation marks selects no class. */}}
storageClassName: {{ trimAll "\"'" . | quote }}
{{- end }}
resources: {requests: {storage: {{ .size }}}}
{{- end }}

{{- /* What a StatefulSet replaces a lost claim by. Kubernetes lets nobody change it: it stays as it was first installed. */ -}}
{{- define "semel.claimTemplate" -}}
{{- $set := lookup "apps/v1" "StatefulSet" .root.Release.Namespace (printf "%s-%s" (include "semel.fullname" .root) .component) -}}
{{- with dig "spec" "volumeClaimTemplates" list $set | first }}{{ toYaml .spec }}
{{- else }}{{ include "semel.claim" (dict "storage" .values.storage "size" (.values.storage.firstSize | default .values.storage.size)) }}
{{- end }}
{{- end }}

{{- define "semel.disruption" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "semel.fullname" .root }}-{{ .component }}
  labels: {{- include "semel.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  # One that is down for good doesn't keep its node from being emptied. Several that have data do: they may be all that is left.
  unhealthyPodEvictionPolicy: {{ has .component (list "broker" "controller") | ternary "IfHealthyBudget" "AlwaysAllow" }}
  selector:
    matchLabels: {{- include "semel.selector" . | nindent 6 }}
{{- end }}
