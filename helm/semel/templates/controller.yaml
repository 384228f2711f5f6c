{{- $this := dict "root" . "component" "controller" "values" .Values.controller "first" 1 }}
{{- $name := printf "%s-controller" (include "semel.fullname" .) }}
{{- $founders := int (include "semel.founders" .) }}
{{- define "semel.controllerConfig" }}
data = "/var/lib/semel/controller"
num-partitions = {{ include "semel.numPartitions" .root }}
{{- with include "semel.defaultReplicationFactor" .root }}
default-replication-factor = {{ . }}
{{- end }}
{{- include "semel.listenOnIpv6" (list .root (dict "grpc" 9191 "http" 9291)) }}
{{- with merge dict (include "semel.nodeSettings" .root | fromYaml) (include "semel.aclSettings" .root | fromYaml) }}

{{ include "semel.settings" . }}
{{- end }}

{{ include "semel.telemetry" .root }}
{{- end }}
{{- $config := include "semel.controllerConfig" $this | trim }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "semel.labels" $this | nindent 4 }}
  annotations:
    semel/founders: {{ $founders | quote }}
data:
  {{- include "semel.protectionKeys" $this }}
  controller.toml: |
    # For whoever has no log and is not among [voters].
    join = {{ include "semel.controllers" . }}
    {{- $config | nindent 4 }}
    {{- if $founders }}

    # Who begins the cluster. An upgrade removes it once that is done.
    [voters]
    {{- range $id := untilStep 1 (int (add1 $founders)) 1 }}
    {{ $id }} = {{ include "semel.controllerAddress" (dict "root" $ "id" $id) | quote }}
    {{- end }}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "semel.labels" $this | nindent 4 }}
spec:
  clusterIP: None
  {{- include "semel.ipFamilies" $ }}
  # They find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "semel.selector" $this | nindent 4 }}
  ports:
    - {name: grpc, port: 9191, targetPort: grpc, appProtocol: {{ include "semel.grpcProtocol" $ }}}
    - {name: http, port: 9291, targetPort: http}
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
  replicas: {{ .Values.controller.replicas }}
  # A controller's id is its number, and 0 is nobody's.
  ordinals: {start: 1}
  podManagementPolicy: Parallel
  # Time for the log that a restart missed.
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "semel.selector" $this | nindent 6 }}
  template:
    metadata:
      labels: {{- include "semel.selector" $this | nindent 8 }}
        {{- include "semel.extra" (list "storeLabels" $this 8) }}
      annotations:
        # Without the controllers' addresses: those that run have them in their log.
        checksum/config: {{ $config | sha256sum }}
        {{- with .Values.controller.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "semel.podSecurity" . | nindent 6 }}
      {{- include "semel.placement" $this | nindent 6 }}
      terminationGracePeriodSeconds: 60
      {{- include "semel.extra" (list "storePod" $this 6) }}
      containers:
        - name: controller
          image: {{ include "semel.image" (dict "root" . "program" "semel-controller") }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [--config, /etc/semel/controller.toml]
          env:
            {{- include "semel.tlsEnv" (list $ 12) }}
            - name: SEMEL_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: SEMEL_GRPC__ADVERTISED
              value: $(POD_NAME).{{ include "semel.domain" $this }}:9191
            {{- include "semel.extra" (list "extraEnv" $this 12) }}
          {{- include "semel.extra" (list "envFrom" $this 10) }}
          ports:
            - {name: grpc, containerPort: 9191}
            - {name: http, containerPort: 9291}
          {{- include "semel.probes" (dict "startupSeconds" 600) | nindent 10 }}
          resources: {{- toYaml .Values.controller.resources | nindent 12 }}
          {{- include "semel.containerSecurity" . | nindent 10 }}
          volumeMounts:
            {{- include "semel.secretMounts" (list $ 12) }}
            - {name: config, mountPath: /etc/semel, readOnly: true}
            - {name: data, mountPath: /var/lib/semel}
            {{- include "semel.extra" (list "extraVolumeMounts" $this 12) }}
      volumes:
        {{- include "semel.secretVolumes" (list $ 8) }}
        - name: config
          {{- include "semel.configVolume" (list $this "controller.toml") | nindent 10 }}
        {{- include "semel.extra" (list "storeVolumes" $this 8) }}
        {{- include "semel.extra" (list "extraVolumes" $this 8) }}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  # The claims exist already, see above. One that is deleted with its pod, because its disk has died, is made again by this.
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {{- include "semel.claimTemplate" $this | nindent 8 }}
{{- include "semel.volumes" $this }}
