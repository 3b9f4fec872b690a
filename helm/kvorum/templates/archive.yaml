{{- include "kvorum.defaults" . }}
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
# It has no port and no probes: it reports to the nodes, whose metrics and alerts say how far the archive is behind.
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "kvorum.metadata" (list . (include "kvorum.jobName" (list . "archive")) $component dict "") | nindent 2 }}
spec:
  replicas: 1
  {{- if $backup.to }}
  # Two at once do no harm, so the old one works until the new one has lasted for a while.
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
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- include "kvorum.backup.podSpec" (list . "archive" (list "archive") $options) | nindent 6 }}
{{- include "kvorum.backup.policy" (list . "archive" true) }}
{{- end }}
