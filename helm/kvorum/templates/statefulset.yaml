{{- include "kvorum.defaults" . }}
{{- if and .Values.leaderService.enabled (not .Values.scaling.useApi) }}
{{- fail "leaderService.enabled needs scaling.useApi=true: the leader writes the Service's address through the Kubernetes API" }}
{{- end }}
{{- if and .Values.firstOrdinal (not .Values.scaling.useApi) }}
{{- fail "firstOrdinal needs scaling.useApi=true: without the Kubernetes API a pod does not know the first ordinal" }}
{{- end }}
{{- if and .Values.metrics.serviceMonitor.enabled .Values.metrics.podMonitor.enabled }}
{{- fail "metrics.serviceMonitor.enabled and metrics.podMonitor.enabled would scrape every pod twice: choose one" }}
{{- end }}
{{- $annotations := dict "kvorum.io/pod-template" (include "kvorum.podTemplateHash" .) "kvorum.io/replica-count" .Values.scaling.plan.record }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "kvorum.metadata" (list . (include "kvorum.fullname" .) (dict "app.kubernetes.io/component" "server") $annotations "") | nindent 2 }}
spec:
  replicas: {{ include "kvorum.replicas" . }}
  serviceName: {{ include "kvorum.headless" . }}
  {{- with int .Values.firstOrdinal }}
  ordinals:
    start: {{ . }}
  {{- end }}
  # Start all pods at once: readiness needs a quorum, so the first pod alone would never become ready.
  podManagementPolicy: Parallel
  minReadySeconds: {{ int .Values.minReadySeconds }}
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      {{- /* Most API servers drop this field, and Argo CD would then see a difference for ever. */}}
      {{- if gt (int .Values.updateStrategy.maxUnavailable) 1 }}
      maxUnavailable: {{ int .Values.updateStrategy.maxUnavailable }}
      {{- end }}
      partition: {{ int .Values.updateStrategy.partition }}
  {{- if .Values.storage.enabled }}
  persistentVolumeClaimRetentionPolicy:
    whenScaled: {{ .Values.storage.retention.whenScaled }}
    whenDeleted: {{ .Values.storage.retention.whenDeleted }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "kvorum.selectorLabels" . | nindent 6 }}
  template:
    {{- block "kvorum.podTemplate" . }}
    metadata:
      labels:
        {{- toYaml (merge (dict) (include "kvorum.selectorLabels" . | fromYaml) .Values.podLabels .Values.commonLabels) | nindent 8 }}
      annotations:
        # The configuration is part of the revision, so that pods of the old revision keep theirs even if they restart.
        kvorum.io/config: |
          {{- include "kvorum.toml" . | trim | nindent 10 }}
        {{- if .Values.metrics.annotations }}
        prometheus.io/scrape: "true"
        prometheus.io/port: "8090"
        prometheus.io/path: /metrics
        {{- if and (ne .Values.tls.mode "none") .Values.tls.required }}
        prometheus.io/scheme: https
        {{- end }}
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      serviceAccountName: {{ include "kvorum.serviceAccount" . | quote }}
      automountServiceAccountToken: {{ .Values.scaling.useApi }}
      # A Service called "thrift" would otherwise set THRIFT_PORT.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- if or .Values.extraInitContainers (and .Values.checkConfig (not .Values.diagnosticMode)) }}
      initContainers:
        {{- if and .Values.checkConfig (not .Values.diagnosticMode) }}
        - name: check-config
          {{- include "kvorum.container" . | nindent 10 }}
          args: [check-config, --config, /etc/kvorum/kvorum.toml]
          {{- include "kvorum.env" . | nindent 10 }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - name: config
              mountPath: /etc/kvorum
              readOnly: true
        {{- end }}
        {{- with .Values.extraInitContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
      containers:
        - name: kvorum
          {{- include "kvorum.container" . | nindent 10 }}
          {{- if .Values.diagnosticMode }}
          command: [python, -c, "import signal; signal.pthread_sigmask(signal.SIG_BLOCK, {15}); signal.sigwait({15})"]
          {{- else }}
          args:
            - serve
            - --config
            - /etc/kvorum/kvorum.toml
            - --log-dir
            - "-"
            {{- range .Values.extraArgs }}
            - {{ . | quote }}
            {{- end }}
          {{- end }}
          {{- include "kvorum.env" . | nindent 10 }}
          ports:
            - name: client
              containerPort: 9090
              protocol: TCP
            - name: peer
              containerPort: 7090
              protocol: TCP
            - name: http
              containerPort: 8090
              protocol: TCP
          {{- if not .Values.diagnosticMode }}
          {{- with .Values.probes.startup }}
          startupProbe:
            {{- include "kvorum.probe" (list $ .) | nindent 12 }}
          {{- end }}
          {{- with .Values.probes.readiness }}
          readinessProbe:
            {{- include "kvorum.probe" (list $ .) | nindent 12 }}
          {{- end }}
          {{- with .Values.probes.liveness }}
          livenessProbe:
            {{- include "kvorum.probe" (list $ .) | nindent 12 }}
          {{- end }}
          {{- end }}
          {{- with .Values.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - name: data
              mountPath: /var/lib/kvorum
            - name: config
              mountPath: /etc/kvorum
              readOnly: true
            # Mount the directory and not a single file: only then are changes visible in the pod.
            - name: scale
              mountPath: /etc/kvorum-scale
              readOnly: true
            - name: access
              mountPath: /etc/kvorum-access
              readOnly: true
            - name: tmp
              mountPath: /tmp
            {{- if ne .Values.tls.mode "none" }}
            - name: tls
              mountPath: /etc/kvorum-tls
              readOnly: true
            {{- end }}
            {{- if include "kvorum.access.podsAdminister" . }}
            # For commands in the pod. The URL of a program names its CA here.
            - name: tls
              mountPath: /var/run/secrets/kvorum
              readOnly: true
            {{- end }}
            {{- with include "kvorum.restore.mounts" . }}
            {{- trim . | nindent 12 }}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: config
          downwardAPI:
            items:
              - path: kvorum.toml
                fieldRef:
                  fieldPath: metadata.annotations['kvorum.io/config']
        - name: scale
          configMap:
            name: {{ include "kvorum.scale" . }}
            optional: true
        {{- include "kvorum.access.volume" . | nindent 8 }}
        - name: tmp
          emptyDir: {}
        {{- if ne .Values.tls.mode "none" }}
        - name: tls
          secret:
            secretName: {{ include "kvorum.tlsSecret" . | quote }}
            defaultMode: 0440
        {{- end }}
        {{- if not .Values.storage.enabled }}
        - name: data
          emptyDir: {}
        {{- end }}
        {{- with include "kvorum.restore.volumes" . }}
        {{- . | nindent 8 }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with include "kvorum.affinity" . }}
      affinity:
        {{- . | nindent 8 }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range . }}
        - {{- toYaml (merge (deepCopy .) (dict "labelSelector" (dict "matchLabels" (include "kvorum.selectorLabels" $ | fromYaml)))) | nindent 10 }}
        {{- end }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ include "kvorum.text" . }}
      {{- end }}
      {{- with .Values.runtimeClassName }}
      runtimeClassName: {{ include "kvorum.text" . }}
      {{- end }}
    {{- end }}
  {{- if .Values.storage.enabled }}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels:
          {{- include "kvorum.selectorLabels" . | nindent 10 }}
        {{- with .Values.storage.annotations }}
        annotations:
          {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes:
          {{- toYaml .Values.storage.accessModes | nindent 10 }}
        {{- with .Values.storage.storageClassName }}
        storageClassName: {{ include "kvorum.text" . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
  {{- end }}
