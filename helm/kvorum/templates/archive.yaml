{{- include "kvorum.defaults" . }}
{{- include "kvorum.checkTime" (list "backup.archive.every" .Values.backup.archive.every 1) }}
{{- include "kvorum.checkTime" (list "backup.archive.backupEvery" .Values.backup.archive.backupEvery 1) }}

{{- /* When a release is deleted, the nodes go on serving while they drain, and then hand the leadership on. */}}
{{- define "kvorum.archive.lingerSeconds" -}}
{{- $drain := dig "discovery" "drain_seconds" 3 (.Values.config | default dict) -}}
{{- if kindIs "string" $drain -}}
{{- $drain = include "kvorum.seconds" $drain | default $drain -}}
{{- end -}}
{{- add 7 (int $drain) -}}
{{- end -}}

{{- define "kvorum.archive.env" -}}
- {name: KVORUM_HEALTH_FILE, value: /dev/shm/kvorum-health}
- {name: KVORUM_LINGER, value: {{ include "kvorum.archive.lingerSeconds" . }}s}
{{- if and .Values.backup.to .Values.backup.credentialsSecret }}
- {name: KVORUM_CREDENTIALS_DIRECTORY, value: /etc/kvorum-restore/credentials}
{{- end }}
{{- end -}}

{{- define "kvorum.archive.probes" -}}
livenessProbe:
  exec: {command: [python, -m, kvorum.archiver.health, alive]}
  initialDelaySeconds: 60
  periodSeconds: 60
  timeoutSeconds: 20
{{- /* Without nodes it cannot become ready, and helm --wait would fail. */}}
{{- if and (not .Values.diagnosticMode) (int (include "kvorum.replicas" .)) }}
readinessProbe:
  exec: {command: [python, -m, kvorum.archiver.health, ready]}
  periodSeconds: 10
  timeoutSeconds: 10
{{- end }}
{{- end -}}

{{- $backup := .Values.backup }}
{{- if $backup.archive.enabled }}
{{- $component := dict "app.kubernetes.io/component" "archive" }}
{{- if and (not $backup.to) (or $backup.schedule $backup.prove.schedule) (not (has "ReadWriteMany" $backup.volume.accessModes)) }}
{{- fail "the archiver keeps the backup volume mounted, so the jobs of backup.schedule and backup.prove.schedule need ReadWriteMany in backup.volume.accessModes. Or set backup.to" }}
{{- end }}
{{- $options := list "--output=json" (printf "--every=%s" $backup.archive.every) }}
{{- with $backup.archive.backupEvery }}
{{- $options = append $options (printf "--backup-every=%s" .) }}
{{- end }}
# It has no port: it reports to the nodes, whose metrics and alerts say how far the archive is behind.
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "kvorum.metadata" (list . (include "kvorum.jobName" (list . "archive")) $component dict "") | nindent 2 }}
spec:
  replicas: 1
  {{- if $backup.to }}
  # Two at once do no harm, so the old one works until the new one is ready: it has stored a piece.
  minReadySeconds: 5
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  {{- else }}
  strategy: {type: Recreate}
  {{- end }}
  selector:
    matchLabels: {{ merge (dict) $component (include "kvorum.instanceLabels" . | fromYaml) | toJson }}
  template:
    metadata:
      {{- include "kvorum.jobPodMetadata" (list . "archive") | nindent 6 }}
    spec:
      # It lingers, and then has 20 s for its last piece.
      terminationGracePeriodSeconds: {{ add 30 (include "kvorum.archive.lingerSeconds" . | atoi) }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ include "kvorum.text" . }}
      {{- end }}
      {{- include "kvorum.backup.podSpec" (list . "archive" (list "archive") $options) | nindent 6 }}
{{- include "kvorum.backup.policy" (list . "archive" true) }}
{{- end }}
