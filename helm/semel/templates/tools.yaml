{{- /* What runs the command line `semel`, always with a node's identity.
       Before an upgrade: who goes is emptied, and who is down is waited for; or it is refused. Not where no broker serves and nobody
       goes: there an upgrade can only mend.
       Before a rollback: who goes is emptied. Helm runs the hooks of the revision that it goes back to, so every revision has this.
       After any: who came gets its part.
       These jobs have one name, since Helm ends the last one before it makes the next: what a failed upgrade has left at work must not
       fill the brokers that a rollback empties. Argo CD has no rollback, and would take two by one name for one. */ -}}
{{- define "semel.toolPod" }}
restartPolicy: Never
terminationGracePeriodSeconds: 2
{{ include "semel.podSecurity" .root }}
{{- end }}
{{- define "semel.tool" }}
image: {{ include "semel.image" (dict "root" . "program" "semel") }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
resources:
  requests: {cpu: 50m, memory: 64Mi}
  limits: {memory: 512Mi}
{{ include "semel.containerSecurity" . }}
# What it said last is in the pod's status.
terminationMessagePolicy: FallbackToLogsOnError
{{- /* Last, so that the toolbox can add to it. */}}
env:
  {{- if ne (include "semel.tlsStep" .) "accept" }}
  {{- include "semel.tlsEnv" (list $ 2) }}
  {{- end }}
  {{- if include "semel.nodeSecret" . }}
  - {name: SEMEL_NODE_SECRET_FILE, value: /etc/semel-node/secret}
  {{- end }}
  - name: SEMEL_SERVER
    value: {{ include "semel.fullname" . }}:9190
{{- end }}
{{- $full := include "semel.fullname" . }}
{{- $tool := dict "root" . "component" "tool" }}
{{- $hasAcls := include "semel.aclsToApply" . | fromJson }}
{{- /* A restore suspends retention. Applying the topics would set it again, and delete the old records at once. */}}
{{- $topics := and (not (.Values.restore).name) .Values.topics }}
{{- if .Values.toolbox.enabled }}
{{- $toolbox := dict "root" . "component" "toolbox" "values" .Values.toolbox }}
# The command line at hand (kubectl exec), and what happens in the cluster as its log.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $full }}-toolbox
  labels: {{- include "semel.labels" $tool | nindent 4 }}
spec:
  replicas: 1
  selector:
    matchLabels: {{- include "semel.selector" $tool | nindent 6 }}
      semel/part: toolbox
  template:
    metadata:
      labels: {{- include "semel.selector" $tool | nindent 8 }}
        semel/part: toolbox
    spec:
      {{- include "semel.podSecurity" . | nindent 6 }}
      terminationGracePeriodSeconds: 2
      containers:
        - name: semel
          args: [cluster, watch, --wait]
          {{- include "semel.tool" . | nindent 10 }}
            {{- with include "semel.ownRegistryUrl" . | default (include "semel.registryUrl" .) }}
            - {name: SEMEL_REGISTRY_URL, value: {{ quote . }}}
            {{- end }}
            {{- include "semel.extra" (list "extraEnv" $toolbox 12) }}
          {{- include "semel.extra" (list "envFrom" $toolbox 10) }}
          volumeMounts:
            {{- include "semel.secretMounts" (list $ 12) }}
            - {name: scratch, mountPath: /tmp}
            {{- include "semel.extra" (list "extraVolumeMounts" $toolbox 12) }}
      volumes:
        {{- include "semel.secretVolumes" (list $ 8) }}
        - name: scratch
          emptyDir: {}
        {{- include "semel.extra" (list "extraVolumes" $toolbox 8) }}
---
{{- end }}
{{- $isHelm := kindIs "invalid" .Values.begun }}
{{- $brokers := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-broker" $full) }}
{{- $controllers := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-controller" $full) }}
{{- $isNeeded := or .Values.begun (dig "status" "readyReplicas" 0 $brokers)
  (gt (dig "spec" "replicas" 0 $brokers | int) (int .Values.broker.replicas))
  (gt (dig "spec" "replicas" 0 $controllers | int) (int .Values.controller.replicas)) }}
{{- range $hook := concat ($isHelm | ternary (list "pre-rollback") list) ($isNeeded | empty | ternary list (list "pre-upgrade")) }}
{{- $context := $ }}
{{- if and (eq $hook "pre-upgrade") (dig "generateSecret" false ($.Values.nodes | default dict)) (not (lookup "v1" "Secret" $.Release.Namespace (include "semel.nodeSecret" $))) }}
{{- /* The Secret is made after this hook has run, and no node asks for it yet. */}}
{{- $context = dict "Values" (omit $.Values "nodes") "Release" $.Release "Chart" $.Chart }}
{{- end }}
{{- if eq (include "semel.tlsStep" $) "accept" }}
{{- /* The tool still speaks plain text, and a certificate may be issued only after this hook has run. */}}
{{- $context = dict "Values" (set (omit $context.Values "tls") "tls" (dict "secretName" "" "issuer" (dict "name" ""))) "Release" $.Release "Chart" $.Chart }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $full }}-{{ $isHelm | ternary "settle" "make-way" }}
  labels: {{- include "semel.labels" $tool | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $hook }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 1
  # What failed is there to be read for a day, also after the release has gone.
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {{- include "semel.labels" $tool | nindent 8 }}
    spec:
      {{- include "semel.toolPod" $tool | nindent 6 }}
      {{- with and (not $isHelm) (include "semel.lockEnvFrom" (dict "root" $ "component" "broker")) }}
      # A lock that would stop a node stops the sync, before anything changes.
      initContainers:
        - name: locks
          image: {{ include "semel.image" (dict "root" $ "program" "semel-controller") }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          args: [--check-config]
          envFrom: {{- trim . | nindent 12 }}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 512Mi}
          {{- include "semel.containerSecurity" $ | nindent 10 }}
          terminationMessagePolicy: FallbackToLogsOnError
      {{- end }}
      containers:
        - name: make-way
          args:
            - cluster
            - make-way
            - --yes
            - --brokers={{ $.Values.broker.replicas }}
            - --controllers={{ $.Values.controller.replicas }}
            {{- if eq $hook "pre-upgrade" }}
            - --rolling
            {{- end }}
            {{- with $.Values.broker.moveRate }}
            - --throttle={{ int64 . }}
            {{- end }}
          {{- include "semel.tool" $context | nindent 10 }}
          volumeMounts:
            {{- include "semel.secretMounts" (list $context 12) }}
            - {name: scratch, mountPath: /tmp}
      volumes:
        {{- include "semel.secretVolumes" (list $context 8) }}
        - name: scratch
          emptyDir: {}
---
{{- end }}
{{- if $topics }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $full }}-topics
  labels: {{- include "semel.labels" $tool | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  topics.json: |
    {{- $topics | toPrettyJson | nindent 4 }}
---
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $full }}-settle
  labels: {{- include "semel.labels" $tool | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 3
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {{- include "semel.labels" $tool | nindent 8 }}
    spec:
      {{- include "semel.toolPod" $tool | nindent 6 }}
      {{- if or $topics .Values.users.secretName $hasAcls }}
      initContainers:
      {{- else }}
      containers:
      {{- end }}
        - name: settle
          args:
            - cluster
            - settle
            - --yes
            - --brokers={{ .Values.broker.replicas }}
            - --controllers={{ .Values.controller.replicas }}
            - --controller-address={{ include "semel.controllerAddress" (dict "root" . "id" "{id}") }}
            {{- /* With --reuse-values an earlier release's values have no such key. */}}
            {{- if ne (toString .Values.raiseMetadataVersion) "false" }}
            - --upgrade
            {{- end }}
            {{- if not .Values.broker.rebalance }}
            - --no-rebalance
            {{- end }}
            {{- with $.Values.broker.moveRate }}
            - --throttle={{ int64 . }}
            {{- end }}
          {{- include "semel.tool" . | nindent 10 }}
          volumeMounts:
            {{- include "semel.secretMounts" (list $ 12) }}
            - {name: scratch, mountPath: /tmp}
      {{- if or $topics .Values.users.secretName $hasAcls }}
      containers:
      {{- end }}
        {{- if $topics }}
        - name: topics
          args: [topic, apply, --yes, /etc/semel/topics.json]
          {{- include "semel.tool" . | nindent 10 }}
          volumeMounts:
            {{- include "semel.secretMounts" (list $ 12) }}
            - {name: topics, mountPath: /etc/semel, readOnly: true}
        {{- end }}
        {{- if .Values.users.secretName }}
        - name: users
          args: [user, apply, --yes, /etc/semel]
          {{- include "semel.tool" . | nindent 10 }}
          volumeMounts:
            {{- include "semel.secretMounts" (list $ 12) }}
            - {name: users, mountPath: /etc/semel, readOnly: true}
        {{- end }}
        {{- if $hasAcls }}
        - name: acls
          args: [acl, apply, --yes, /etc/semel/acls.json]
          {{- include "semel.tool" . | nindent 10 }}
          volumeMounts:
            {{- include "semel.secretMounts" (list $ 12) }}
            - {name: acls, mountPath: /etc/semel, readOnly: true}
        {{- end }}
      volumes:
        {{- include "semel.secretVolumes" (list $ 8) }}
        - name: scratch
          emptyDir: {}
        {{- if $topics }}
        - name: topics
          configMap: {name: {{ $full }}-topics}
        {{- end }}
        {{- with .Values.users.secretName }}
        - name: users
          secret: {secretName: {{ quote . }}, defaultMode: 0440}
        {{- end }}
        {{- if $hasAcls }}
        - name: acls
          configMap: {name: {{ $full }}-acls}
        {{- end }}
---
# `helm test`: a small bank moves money in transactions while its own services are killed, then every transfer is counted.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $full }}-exactly-once
  labels: {{- include "semel.labels" $tool | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  {{- include "semel.toolPod" $tool | nindent 2 }}
  containers:
    - name: bank
      args: [demo, bank, --cluster, "{{ $full }}:9190", --seconds, "10"]
      {{- include "semel.tool" . | nindent 6 }}
      volumeMounts:
        {{- include "semel.secretMounts" (list $ 8) }}
        - {name: books, mountPath: /tmp}
  volumes:
    {{- include "semel.secretVolumes" (list $ 4) }}
    - name: books
      emptyDir: {}
