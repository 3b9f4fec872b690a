{{- include "kvorum.defaults" . }}
{{- $backup := .Values.backup }}
{{- $prove := $backup.prove }}
{{- if $prove.schedule }}
{{- $component := dict "app.kubernetes.io/component" "prove" }}
{{- $credentials := and $backup.to (.Values.restore.credentialsSecret | default $backup.credentialsSecret) }}
{{- $identity := .Values.restore.identitySecret }}
{{- $size := $prove.scratchSize | default .Values.storage.size }}
{{- $resources := deepCopy ($prove.resources | default dict) }}
{{- /* The scheduler does not look at the sizeLimit of an emptyDir. A limit counts as a request too. */}}
{{- if not (or $prove.storageClassName (hasKey ($resources.requests | default dict) "ephemeral-storage") (hasKey ($resources.limits | default dict) "ephemeral-storage")) }}
{{- $_ := set $resources "requests" (set ($resources.requests | default dict) "ephemeral-storage" $size) }}
{{- end }}
{{- if not (include "kvorum.backup.enabled" .) }}
{{- fail "backup.prove.schedule needs backups to prove: set backup.schedule or backup.archive.enabled" }}
{{- end }}
{{- if and $backup.encryptTo (not $identity) }}
{{- fail "backup.prove.schedule needs the private key of backup.encryptTo: set restore.identitySecret" }}
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "kvorum.metadata" (list . (include "kvorum.jobName" (list . "prove")) $component dict "") | nindent 2 }}
spec:
  schedule: {{ $prove.schedule | quote }}
  {{- with $backup.timeZone }}
  timeZone: {{ . | quote }}
  {{- end }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 1
  jobTemplate:
    metadata:
      labels:
        {{- toYaml (merge (dict) $component (include "kvorum.instanceLabels" . | fromYaml)) | nindent 8 }}
    spec:
      backoffLimit: 1
      {{- if $prove.storageClassName }}
      # The scratch claim is deleted only with its pod. The alerts need no finished Job.
      ttlSecondsAfterFinished: 3600
      {{- end }}
      activeDeadlineSeconds: {{ int $backup.timeoutSeconds }}
      template:
        metadata:
          {{- include "kvorum.jobPodMetadata" (list . "prove") | nindent 10 }}
        spec:
          restartPolicy: Never
          # For workload identity. The job asks no node, and gets no token for one.
          serviceAccountName: {{ include "kvorum.backup.name" . }}
          automountServiceAccountToken: false
          {{- include "kvorum.jobPodSpec" . | nindent 10 }}
          containers:
            - name: prove
              {{- include "kvorum.container" . | nindent 14 }}
              args:
                - snapshot
                - prove
                - {{ include "kvorum.backup.prefix" . | quote }}
                - --scratch=/scratch
                {{- if $backup.archive.enabled }}
                - --at=end
                {{- end }}
                {{- if $identity }}
                - --identity=/etc/kvorum-restore/age/identity
                {{- end }}
                {{- if $backup.cloudCredentials }}
                - --cloud-credentials
                {{- end }}
              {{- with $credentials }}
              envFrom:
                - secretRef: {name: {{ . | quote }}}
              {{- end }}
              resources:
                {{- toYaml $resources | nindent 16 }}
              volumeMounts:
                - {name: scratch, mountPath: /scratch}
                {{- if not $backup.to }}
                - {name: backups, mountPath: {{ include "kvorum.backup.directory" . }}, readOnly: true}
                {{- else if $credentials }}
                - {name: credentials, mountPath: /etc/kvorum-restore/credentials, readOnly: true}
                {{- end }}
                {{- if $identity }}
                - {name: age, mountPath: /etc/kvorum-restore/age, readOnly: true}
                {{- end }}
          volumes:
            - name: scratch
              {{- with $prove.storageClassName }}
              ephemeral:
                volumeClaimTemplate:
                  spec: {accessModes: [ReadWriteOnce], storageClassName: {{ quote . }}, resources: {requests: {storage: {{ quote $size }}}}}
              {{- else }}
              emptyDir: {sizeLimit: {{ quote $size }}}
              {{- end }}
            {{- if not $backup.to }}
            - {{- include "kvorum.backup.volume" . | nindent 14 }}
            {{- else if $credentials }}
            - name: credentials
              secret: {secretName: {{ quote $credentials }}, defaultMode: 0440}
            {{- end }}
            {{- with $identity }}
            - name: age
              secret: {secretName: {{ quote . }}, defaultMode: 0440}
            {{- end }}
{{- include "kvorum.backup.policy" (list . "prove" false) }}
{{- end }}
