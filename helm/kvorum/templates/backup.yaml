{{- include "kvorum.defaults" . }}

{{- define "kvorum.backup.name" -}}{{ include "kvorum.jobName" (list . "backup") }}{{- end -}}
{{- define "kvorum.backup.claim" -}}{{ .Values.backup.volume.existingClaim | default (include "kvorum.backup.name" .) }}{{- end -}}
{{- define "kvorum.backup.directory" -}}/var/backups/kvorum/{{- end -}}

{{- /* The Secret with the keys of the object store that a restore reads. */}}
{{- define "kvorum.restore.credentials" -}}
{{- if contains "://" .Values.restore.from }}{{ .Values.restore.credentialsSecret | default .Values.backup.credentialsSecret }}{{ end -}}
{{- end -}}

{{- /* restore.from; like backup.to it may lack the last slash, if it names that prefix or a whole bucket. */}}
{{- define "kvorum.restore.from" -}}
{{- $from := .Values.restore.from -}}
{{- $from }}{{ if and $from (or (eq $from (trimSuffix "/" .Values.backup.to)) (regexMatch "^(s3|gs|az)://[^/]+$" $from)) }}/{{ end -}}
{{- end -}}

{{- /* [restore] of kvorum.toml. */}}
{{- define "kvorum.restore.settings" -}}
{{- with include "kvorum.restore.from" . -}}
from: {{ regexReplaceAll "^volume:" . (include "kvorum.backup.directory" $) | quote }}
or_empty: {{ $.Values.restore.orEmpty }}
keep_expired: {{ $.Values.restore.keepExpired }}
cloud_credentials: {{ $.Values.backup.cloudCredentials }}
{{- if include "kvorum.restore.credentials" $ }}
credentials_directory: /etc/kvorum-restore/credentials
{{- end }}
{{- if $.Values.restore.identitySecret }}
identity_file: /etc/kvorum-restore/age/identity
{{- end }}
{{- end -}}
{{- end -}}

{{- /* The Secrets are optional, because pods that have data must start without them. */}}
{{- define "kvorum.restore.volumes" -}}
{{- $volumes := list -}}
{{- with include "kvorum.restore.credentials" . -}}
{{- $volumes = append $volumes (dict "name" "restore-credentials" "secret" (dict "secretName" . "optional" true "defaultMode" 0440)) -}}
{{- end -}}
{{- with and .Values.restore.from .Values.restore.identitySecret -}}
{{- $volumes = append $volumes (dict "name" "restore-age" "secret" (dict "secretName" . "optional" true "defaultMode" 0440)) -}}
{{- end -}}
{{- if hasPrefix "volume:" .Values.restore.from -}}
{{- $volumes = append $volumes (dict "name" "backups" "persistentVolumeClaim" (dict "claimName" (include "kvorum.backup.claim" .) "readOnly" true)) -}}
{{- end -}}
{{- with $volumes }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{- define "kvorum.restore.mounts" -}}
{{- range include "kvorum.restore.volumes" . | fromYamlArray }}
- name: {{ .name }}
  mountPath: {{ ternary (include "kvorum.backup.directory" $) (replace "restore-" "/etc/kvorum-restore/" .name) (eq .name "backups") }}
  readOnly: true
{{- end -}}
{{- end -}}

{{- define "kvorum.backup.volume" -}}
name: backups
persistentVolumeClaim:
  claimName: {{ include "kvorum.backup.claim" . }}
{{- end -}}

{{- define "kvorum.backup.egress" -}}
{{ include "kvorum.egress.tcp" (list .Values.backup.ports .Values.networkPolicy.storeTo) }}
{{- end -}}

{{- $backup := .Values.backup }}
{{- $from := .Values.restore.from }}
{{- $name := include "kvorum.backup.name" . }}
{{- $component := dict "app.kubernetes.io/component" "backup" }}
{{- $metadata := include "kvorum.metadata" (list . $name $component dict "") }}
{{- $directory := include "kvorum.backup.directory" . }}
{{- $encrypted := ne .Values.tls.mode "none" }}
{{- $replicas := int (include "kvorum.replicas" .) }}
{{- $bucket := "^(s3|gs|az)://" }}

{{- if and (regexMatch $bucket $from) (not (or (include "kvorum.restore.credentials" .) $backup.cloudCredentials .Values.extraEnv .Values.extraEnvFrom)) }}
{{- fail "restore.from needs the keys of the object store: set restore.credentialsSecret or backup.credentialsSecret, or backup.cloudCredentials=true" }}
{{- end }}
{{- if and (hasPrefix "volume:" $from) (gt $replicas 1) (not (or (has "ReadWriteMany" $backup.volume.accessModes) (has "ReadOnlyMany" $backup.volume.accessModes))) }}
{{- fail "restore.from=volume: mounts the backup volume in every pod, which needs ReadWriteMany in backup.volume.accessModes. With another volume: install with replicaCount=1, then upgrade with restore.from=\"\", then scale" }}
{{- end }}

{{- if $backup.schedule }}
{{- if and $backup.to (not (regexMatch $bucket $backup.to)) }}
{{- fail "backup.to must begin with s3://, gs:// or az://; leave it empty to write to a volume" }}
{{- end }}
{{- if and $backup.to (not (or $backup.credentialsSecret $backup.cloudCredentials)) }}
{{- fail "backup.to needs the keys of the object store: set backup.credentialsSecret, or backup.cloudCredentials=true" }}
{{- end }}
{{- if eq (toString .Values.http.admin) "nobody" }}
{{- fail "backup.schedule cannot work with http.admin=nobody, which refuses all snapshots" }}
{{- end }}
{{- $known := and $encrypted .Values.scaling.useApi }}
{{- if and (not $known) (or .Values.closed (ne (toString .Values.http.admin) "anyone")) }}
{{- fail "backup.schedule: the job shows the token of its ServiceAccount, which needs TLS (tls.mode) and scaling.useApi=true. Without them, set closed=false and http.admin=anyone" }}
{{- end }}
{{- /* Pod by pod, because the next one is asked if one is cut off. The Service's name also covers pods added later. */}}
{{- $service := printf "%s.%s.svc.%s:9090" (include "kvorum.headless" .) .Release.Namespace .Values.clusterDomain }}
{{- $endpoints := list }}
{{- range until $replicas }}
{{- $endpoints = append $endpoints (printf "%s-%d.%s" (include "kvorum.fullname" $) (add . $.Values.firstOrdinal) $service) }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "kvorum.metadata" (list . $name $component $backup.serviceAccountAnnotations "") | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- $metadata | nindent 2 }}
spec:
  schedule: {{ $backup.schedule | quote }}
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
      backoffLimit: 3
      activeDeadlineSeconds: {{ int $backup.timeoutSeconds }}
      template:
        metadata:
          {{- include "kvorum.jobPodMetadata" (list . "backup") | nindent 10 }}
        spec:
          # Never: the pod of a failed attempt stays, with its log.
          restartPolicy: Never
          serviceAccountName: {{ $name }}
          automountServiceAccountToken: false
          {{- include "kvorum.jobPodSpec" . | nindent 10 }}
          containers:
            - name: backup
              {{- include "kvorum.container" . | nindent 14 }}
              args:
                - snapshot
                - save
                - {{ printf "%s/" ($backup.to | default $directory | trimSuffix "/") | quote }}
                - --endpoints={{ append $endpoints $service | join "," }}
                {{- with int $backup.keep }}
                - --keep={{ . }}
                {{- end }}
                {{- with $backup.keepFor }}
                - --keep-for={{ . }}
                {{- end }}
                {{- range $backup.encryptTo }}
                - --encrypt-to={{ . }}
                {{- end }}
                {{- if $backup.cloudCredentials }}
                - --cloud-credentials
                {{- end }}
                {{- if eq $backup.takeOver (printf "%s/%s" .Release.Namespace .Release.Name) }}
                - --take-over
                {{- end }}
              {{- if $encrypted }}
              env:
                - {name: KVORUM_TLS__CA_FILE, value: /var/run/secrets/kvorum/ca.crt}
                {{- if $known }}
                - {name: KVORUM_TOKEN_FILE, value: /var/run/secrets/kvorum/token}
                {{- end }}
              {{- end }}
              {{- with and $backup.to $backup.credentialsSecret }}
              envFrom:
                - secretRef: {name: {{ . | quote }}}
              {{- end }}
              resources:
                {{- toYaml $backup.resources | nindent 16 }}
              volumeMounts:
                - {name: kvorum, mountPath: /var/run/secrets/kvorum, readOnly: true}
                {{- if not $backup.to }}
                - {name: backups, mountPath: {{ $directory }}}
                {{- else if $backup.credentialsSecret }}
                # Where a pod that restores has it, so that a variable can name one of its files for both.
                - {name: credentials, mountPath: /etc/kvorum-restore/credentials, readOnly: true}
                {{- end }}
          volumes:
            - name: kvorum
              projected:
                sources:
                  {{- if $known }}
                  - serviceAccountToken: {audience: {{ dig "discovery" "audience" "kvorum" .Values.config | quote }}, path: token}
                  {{- end }}
                  {{- if $encrypted }}
                  - secret: {name: {{ include "kvorum.tlsSecret" . }}, items: [{key: ca.crt, path: ca.crt}]}
                  {{- else }} []
                  {{- end }}
            {{- if not $backup.to }}
            - {{- include "kvorum.backup.volume" . | nindent 14 }}
            {{- else if $backup.credentialsSecret }}
            - name: credentials
              secret: {secretName: {{ $backup.credentialsSecret | quote }}, defaultMode: 0440}
            {{- end }}
{{- end }}

{{- if and (not $backup.volume.existingClaim) (or (and $backup.schedule (not $backup.to)) (hasPrefix "volume:" $from)) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- /* Without the labels by which docs and NOTES delete the data of a release: its backups must outlast that. */}}
  {{- $claim := include "kvorum.metadata" (list . $name $component (dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false") "") | fromYaml }}
  {{- toYaml (set $claim "labels" (omit $claim.labels "app.kubernetes.io/name" "app.kubernetes.io/instance")) | nindent 2 }}
spec:
  accessModes:
    {{- toYaml $backup.volume.accessModes | nindent 4 }}
  {{- with $backup.volume.storageClassName }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests:
      storage: {{ $backup.volume.size }}
{{- if not (hasPrefix "volume:" $from) }}
{{- $spec := include "kvorum.backup.bindJob" . }}
---
# Most storage classes bind a claim only when a pod uses it, and helm --wait waits for that. A Job cannot be changed,
# so another spec gets another name.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "kvorum.metadata" (list . (include "kvorum.jobName" (list . (printf "bind-%s" (sha256sum $spec | trunc 6)))) $component dict "") | nindent 2 }}
spec:
  {{- $spec | nindent 2 }}
{{- end }}
{{- end }}

{{- define "kvorum.backup.bindJob" -}}
template:
  metadata:
    {{- include "kvorum.jobPodMetadata" (list . "backup") | nindent 4 }}
  spec:
    restartPolicy: OnFailure
    automountServiceAccountToken: false
    {{- include "kvorum.jobPodSpec" . | nindent 4 }}
    containers:
      - name: bind
        {{- include "kvorum.container" . | nindent 8 }}
        args: [--version]
        resources:
          {{- toYaml .Values.backup.resources | nindent 10 }}
        volumeMounts:
          - {name: backups, mountPath: {{ include "kvorum.backup.directory" . }}}
    volumes:
      - {{- include "kvorum.backup.volume" . | nindent 8 }}
{{- end }}

{{- if .Values.networkPolicy.enabled }}
{{- $servers := dict "matchLabels" (include "kvorum.selectorLabels" . | fromYaml) }}
{{- $jobs := dict "matchLabels" (merge (dict) $component (include "kvorum.instanceLabels" . | fromYaml)) }}
{{- $downloads := and .Values.networkPolicy.egress (regexMatch $bucket $from) }}
{{- if or $backup.schedule $downloads }}
---
# Adds to the policy of the pods: the job may ask them for a snapshot, and they may read a backup.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "kvorum.metadata" (list . (printf "%s-servers" $name) $component dict "") | nindent 2 }}
spec:
  podSelector: {{ toJson $servers }}
  policyTypes: [Ingress{{ if $downloads }}, Egress{{ end }}]
  {{- if $backup.schedule }}
  ingress:
    - from: [{podSelector: {{ toJson $jobs }}}]
      ports: [{port: 8090, protocol: TCP}]
  {{- end }}
  {{- if $downloads }}
  egress:
    - {{ include "kvorum.backup.egress" . }}
  {{- end }}
{{- end }}
{{- if $backup.schedule }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- $metadata | nindent 2 }}
spec:
  podSelector: {{ toJson $jobs }}
  policyTypes: [Ingress{{ if .Values.networkPolicy.egress }}, Egress{{ end }}]
  {{- if .Values.networkPolicy.egress }}
  egress:
    - {{ include "kvorum.egress.dns" . }}
    - to: [{podSelector: {{ toJson $servers }}}]
      ports: [{port: 8090, protocol: TCP}]
    {{- if $backup.to }}
    - {{ include "kvorum.backup.egress" . }}
    {{- end }}
    {{- with .Values.networkPolicy.extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
