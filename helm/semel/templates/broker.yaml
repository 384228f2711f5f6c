{{- $this := dict "root" . "component" "broker" "values" .Values.broker "first" 0 }}
{{- $name := printf "%s-broker" (include "semel.fullname" .) }}
{{- $external := .Values.broker.external }}
{{- $listeners := include "semel.listeners" . | fromJsonArray }}
{{- $outer := include "semel.externalListener" . | fromJson }}
{{- $certificates := include "semel.brokerSecrets" . | fromYaml }}
{{- $registrySecrets := include "semel.registrySecrets" . | fromYaml }}
{{- if gt (int (include "semel.replicationFactor" .)) (int .Values.broker.replicas) }}
{{- fail (printf "replicationFactor is %s, but broker.replicas is %v: a topic can't have more replicas than there are brokers" (include "semel.replicationFactor" .) .Values.broker.replicas) }}
{{- end }}
{{- if gt (int (include "semel.minInSyncReplicas" .)) (int (include "semel.replicationFactor" .)) }}
{{- fail (printf "minInSyncReplicas is %s, but replicationFactor is %s: acks=all writes could never succeed" (include "semel.minInSyncReplicas" .) (include "semel.replicationFactor" .)) }}
{{- end }}
{{- if and $external.enabled (eq $external.type "LoadBalancer") (not (contains "{id}" $external.host)) }}
{{- fail "broker.external.type is LoadBalancer: set broker.external.host to the advertised host name of each broker, such as kafka-{id}.example.com" }}
{{- end }}
{{- if and (eq .Values.spread.zones "required") (not (include "semel.knowsZones" .)) }}
{{- fail (printf "spread.zones is required, but Kubernetes %s doesn't tell pods their zone (1.35 does): replicas would not be spread; set broker.rackFrom" .Capabilities.KubeVersion.Version) }}
{{- end }}
{{- define "semel.brokerConfig" }}
log-dirs = ["/var/lib/semel/broker"]
stop-patience-seconds = {{ .root.Values.broker.stopPatienceSeconds }}
{{- if not .root.Values.listeners }}

[kafka]
listen = "{{ include "semel.anyHost" .root }}:9092"
advertised = "{{ include "semel.fullname" .root }}-broker-{id}.{{ include "semel.domain" . }}:9092"
{{- end }}

[grpc]
listen = "{{ include "semel.anyHost" .root }}:9190"
advertised = "{{ include "semel.fullname" .root }}-broker-{id}.{{ include "semel.domain" . }}:9190"
{{- include "semel.listenOnIpv6" (list .root (dict "http" 9290)) }}
{{- if (.root.Values.rest).enabled }}
{{- $service := printf "%s.%s" (include "semel.fullname" .root) .root.Release.Namespace }}

[rest]
listen = "{{ include "semel.anyHost" .root }}:9490"
allowed-hosts = {{ concat (list $service (printf "%s.svc.%s" $service .root.Values.clusterDomain)) (.root.Values.rest.allowedHosts | default list) | toJson }}
{{- with .root.Values.rest.allowedOrigins }}
allowed-origins = {{ toJson . }}
{{- end }}
{{- end }}
{{- $security := merge dict (include "semel.listenerSettings" .root | fromYaml) (include "semel.nodeSettings" .root | fromYaml) (include "semel.aclSettings" .root | fromYaml) }}
{{- if not .root.Values.broker.rebalance }}{{ $_ := set $security "semel.auto.reassign.balance" "false" }}{{ end }}
{{- if (.root.Values.mirror).credentialsSecretName }}{{ $_ := set $security "semel.mirror.credentials.dir" "/etc/semel-mirror" }}{{ end }}

{{ include "semel.settings" (merge dict (omit .root.Values.broker.settings "semel.open.listeners") $security (include "semel.storageSettings" .root | fromYaml) (include "semel.registrySettings" .root | fromYaml) (dict "min.insync.replicas" (include "semel.minInSyncReplicas" .root))) }}

{{ include "semel.telemetry" .root }}
{{- end }}
{{- $config := include "semel.brokerConfig" $this | trim }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "semel.labels" $this | nindent 4 }}
  {{- if not (include "semel.keepsOpenPorts" .) }}
  annotations:
    semel/closed: "true"
  {{- end }}
data:
  {{- include "semel.protectionKeys" $this }}
  broker.toml: |
    controllers = {{ include "semel.controllers" . }}
    {{- $config | nindent 4 }}
---
# Each broker by its own name, for clients that know which one they want.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "semel.labels" $this | nindent 4 }}
spec:
  clusterIP: None
  {{- include "semel.ipFamilies" $ }}
  # A broker that catches up may lead other partitions already.
  publishNotReadyAddresses: true
  selector: {{- include "semel.selector" $this | nindent 4 }}
  ports:
    {{- range $listeners }}
    - {name: {{ .portName | quote }}, port: {{ .port }}, targetPort: {{ .portName | quote }}}
    {{- end }}
    - {name: grpc, port: 9190, targetPort: grpc, appProtocol: {{ include "semel.grpcProtocol" $ }}}
    - {name: http, port: 9290, targetPort: http}
---
# Any broker, for clients that begin.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "semel.fullname" . | quote }}
  labels: {{- include "semel.labels" (dict "root" . "component" "client") | nindent 4 }}
spec:
  {{- include "semel.ipFamilies" $ }}
  selector: {{- include "semel.selector" $this | nindent 4 }}
  ports:
    {{- range $listeners }}
    - {name: {{ .portName | quote }}, port: {{ .port }}, targetPort: {{ .portName | quote }}}
    {{- end }}
    - {name: grpc, port: 9190, targetPort: grpc, appProtocol: {{ include "semel.grpcProtocol" $ }}}
    {{- if (.Values.rest).enabled }}
    - {name: rest, port: 9490, targetPort: rest}
    {{- end }}
---
{{ include "semel.disruption" $this }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "semel.labels" $this | nindent 4 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.broker.replicas }}
  # All start at once: one alone can't catch up. An upgrade still takes one after the other, as each becomes ready, and a broker
  # is ready when its replicas are in sync.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "semel.selector" $this | nindent 6 }}
  template:
    metadata:
      labels: {{- include "semel.selector" $this | nindent 8 }}
        {{- include "semel.extra" (list "storeLabels" $this 8) }}
      annotations:
        # Without the controllers' addresses: brokers learn of new ones by themselves.
        checksum/config: {{ $config | sha256sum }}
        {{- with .Values.broker.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "semel.podSecurity" . | nindent 6 }}
      {{- include "semel.placement" $this | nindent 6 }}
      # The patience, then the handover of what it leads, then the logs are closed.
      terminationGracePeriodSeconds: {{ add .Values.broker.stopPatienceSeconds 60 }}
      {{- include "semel.extra" (list "storePod" $this 6) }}
      containers:
        - name: broker
          image: {{ include "semel.image" (dict "root" . "program" "semel-broker") }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [--config, /etc/semel/broker.toml]
          env:
            {{- include "semel.tlsEnv" (list $ 12) }}
            - name: SEMEL_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            # Empty is no rack.
            - name: SEMEL_RACK
              valueFrom: {fieldRef: {fieldPath: {{ .Values.broker.rackFrom | default "metadata.labels['topology.kubernetes.io/zone']" | quote }}}}
            {{- if $external.enabled }}
            - name: HOST_IP
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
            {{- end }}
            {{- if .Values.listeners }}
            - name: SEMEL_SETTINGS__ADVERTISED_LISTENERS
              value: {{ include "semel.advertisedListeners" . | quote }}
            {{- else if $external.enabled }}
            - name: SEMEL_KAFKA__ADVERTISED
              value: {{ include "semel.externalAddress" . | quote }}
            {{- end }}
            {{- include "semel.extra" (list "extraEnv" $this 12) }}
          {{- include "semel.extra" (list "envFrom" $this 10) }}
          ports:
            {{- range $listeners }}
            - {name: {{ .portName | quote }}, containerPort: {{ .port }}}
            {{- end }}
            - {name: grpc, containerPort: 9190}
            - {name: http, containerPort: 9290}
            {{- if (.Values.rest).enabled }}
            - {name: rest, containerPort: 9490}
            {{- end }}
          lifecycle:
            # Services stop sending new clients here first. SIGTERM then hands over what it leads.
            preStop: {sleep: {seconds: 2}}
          {{- include "semel.probes" (dict "startupSeconds" .Values.broker.startupSeconds) | nindent 10 }}
          resources: {{- toYaml .Values.broker.resources | nindent 12 }}
          {{- include "semel.containerSecurity" . | nindent 10 }}
          volumeMounts:
            {{- include "semel.secretMounts" (list $ 12) }}
            {{- range $name, $_ := merge dict $certificates $registrySecrets }}
            - {name: {{ $name }}, mountPath: /etc/semel-{{ $name }}, readOnly: true}
            {{- end }}
            - {name: config, mountPath: /etc/semel, readOnly: true}
            - {name: data, mountPath: /var/lib/semel}
            {{- include "semel.extra" (list "storeMounts" $this 12) }}
            {{- include "semel.extra" (list "extraVolumeMounts" $this 12) }}
      volumes:
        {{- include "semel.secretVolumes" (list $ 8) }}
        {{- range $name, $secret := $certificates }}
        - {name: {{ $name }}, secret: {secretName: {{ quote $secret }}, defaultMode: 0440}}
        {{- end }}
        {{- range $name, $secret := $registrySecrets }}
        - {name: {{ $name }}, secret: {{ merge (dict "defaultMode" 288) $secret | toJson }}}
        {{- end }}
        - name: config
          {{- include "semel.configVolume" (list $this "broker.toml") | nindent 10 }}
        {{- include "semel.extra" (list "storeVolumes" $this 8) }}
        {{- include "semel.extra" (list "extraVolumes" $this 8) }}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  # The claims exist already, see above. One that is deleted with its pod, because its disk has died, is made again by this.
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {{- include "semel.claimTemplate" $this | nindent 8 }}
{{- include "semel.volumes" $this }}
{{- if $external.enabled }}
{{- range $id := prepend (until (int .Values.broker.replicas)) "bootstrap" }}
{{- $isOne := ne (print $id) "bootstrap" }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $isOne | ternary (printf "%s-%v" $name $id) (include "semel.fullname" $) }}-external
  labels: {{- include "semel.labels" (dict "root" $ "component" "external") | nindent 4 }}
  {{- with $external.annotations }}
  annotations: {{- toYaml . | replace "{id}" (print $id) | nindent 4 }}
  {{- end }}
spec:
  type: {{ $external.type }}
  {{- include "semel.ipFamilies" $ }}
  {{- if $isOne }}
  # Also while it catches up: it may lead other partitions already.
  publishNotReadyAddresses: true
  {{- if or (eq $external.type "LoadBalancer") (not $external.host) }}
  # Clients come to the broker's own node.
  externalTrafficPolicy: Local
  {{- end }}
  {{- end }}
  selector:
    {{- include "semel.selector" $this | nindent 4 }}
    {{- if $isOne }}
    apps.kubernetes.io/pod-index: {{ $id | quote }}
    {{- end }}
  ports:
    {{- if eq $external.type "NodePort" }}
    - {name: kafka, port: 9092, targetPort: {{ $outer.portName | quote }}, nodePort: {{ $isOne | ternary (add1 $external.port | add (int $id)) (int $external.port) }}}
    {{- else }}
    - {name: kafka, port: {{ $external.port }}, targetPort: {{ $outer.portName | quote }}}
    {{- end }}
{{- end }}
{{- end }}
