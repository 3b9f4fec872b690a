{{- include "kvorum.defaults" . }}
{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "kvorum.metadata" (list $ (include "kvorum.fullname" $) .labels dict "") | nindent 2 }}
spec:
  jobLabel: app.kubernetes.io/instance
  # Use the headless Service, because pods that are not ready must be monitored too.
  selector:
    matchLabels:
      {{- include "kvorum.instanceLabels" $ | nindent 6 }}
      app.kubernetes.io/component: headless
  namespaceSelector:
    matchNames: [{{ $.Release.Namespace | quote }}]
  endpoints:
    - port: http
      {{- include "kvorum.scrape" . | nindent 6 }}
      {{- with include "kvorum.scrapeTls" $ }}
      {{- . | nindent 6 }}
      {{- end }}
{{- end }}
{{- end }}
{{- with .Values.metrics.podMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "kvorum.metadata" (list $ (include "kvorum.fullname" $) .labels dict "") | nindent 2 }}
spec:
  jobLabel: app.kubernetes.io/instance
  selector:
    matchLabels:
      {{- include "kvorum.selectorLabels" $ | nindent 6 }}
  namespaceSelector:
    matchNames: [{{ $.Release.Namespace | quote }}]
  podMetricsEndpoints:
    - port: http
      {{- include "kvorum.scrape" . | nindent 6 }}
      {{- with include "kvorum.scrapeTls" $ }}
      {{- . | nindent 6 }}
      {{- end }}
{{- end }}
{{- end }}
{{- with .Values.metrics.prometheusRule }}
{{- if .enabled }}
{{- $text := $.Files.Get "files/alerts.yaml" }}
{{- if not $text }}
{{- fail "metrics.prometheusRule.enabled: this chart has no files/alerts.yaml; package it whole" }}
{{- end }}
{{- with .runbookUrl }}
{{- $text = replace "docs/operations/runbooks.md" . $text }}
{{- end }}
{{- $known := list }}
{{- $disabled := .disabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "kvorum.metadata" (list $ (include "kvorum.fullname" $) .labels dict "") | nindent 2 }}
spec:
  groups:
    {{- range ($text | fromYaml).groups }}
    {{- $rules := list }}
    {{- range .rules }}
    {{- if .alert }}{{ $known = append $known .alert }}{{ end }}
    {{- if not (has .alert $disabled) }}
    {{- $rules = append $rules . }}
    {{- end }}
    {{- end }}
    {{- if $rules }}
    - {{- toYaml (set (deepCopy .) "rules" $rules) | nindent 6 }}
    {{- end }}
    {{- end }}
    {{- if include "kvorum.backup.enabled" $ }}
    {{- $seconds := include "kvorum.seconds" $.Values.backup.maxAge | int64 }}
    # The alerts watch all clusters that a Prometheus scrapes. This gives them the limit of this one.
    - name: kvorum-backup-limit
      rules:
        - record: kvorum:backup_max_age:seconds
          expr: {{ $seconds }} * group by (namespace, job) (kvorum_build_info{namespace="{{ $.Release.Namespace }}", pod=~"{{ include "kvorum.fullname" $ }}-[0-9]+"})
    {{- end }}
    {{- if $.Values.backup.archive.enabled }}
    - name: kvorum-archive
      rules:
        - record: kvorum:archive_wanted
          expr: group by (namespace, job) (kvorum_build_info{namespace="{{ $.Release.Namespace }}", pod=~"{{ include "kvorum.fullname" $ }}-[0-9]+"})
    {{- end }}
    {{- if $.Values.backup.prove.schedule }}
    # Names the CronJob of this cluster's proofs. A proof is overdue a day after it should have ended.
    - name: kvorum-proof
      rules:
        - record: kvorum:proof_delay_max:seconds
          expr: {{ add 86400 (int $.Values.backup.timeoutSeconds) }} * group by (namespace, job) (kvorum_build_info{namespace="{{ $.Release.Namespace }}", pod=~"{{ include "kvorum.fullname" $ }}-[0-9]+"})
          labels: {cronjob: {{ include "kvorum.jobName" (list $ "prove") | quote }}}
    {{- end }}
    {{- with .extra }}
    - name: kvorum-extra
      rules:
        {{- toYaml . | nindent 8 }}
    {{- end }}
{{- range $disabled }}
{{- if not (has . $known) }}
{{- fail (printf "metrics.prometheusRule.disabled: there is no alert %q; there are %s" . (join ", " (uniq $known))) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- with .Values.metrics.dashboard }}
{{- if .enabled }}
{{- $text := $.Files.Get "files/dashboard.json" }}
{{- if not $text }}
{{- fail "metrics.dashboard.enabled: this chart has no files/dashboard.json; package it whole" }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "kvorum.metadata" (list $ (printf "%s-dashboard" (include "kvorum.fullname" $)) (dict .label .labelValue) .annotations .namespace) | nindent 2 }}
data:
  # One name for all releases: the dashboard has a menu of clusters.
  {{- /* Without indentation, because kubectl apply copies the object into an annotation of at most 256 KiB. */}}
  kvorum.json: |
    {{- mustFromJson $text | mustToRawJson | nindent 4 }}
{{- end }}
{{- end }}
