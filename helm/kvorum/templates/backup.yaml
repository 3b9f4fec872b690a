{{- include "kvorum.defaults" . }}
{{- include "kvorum.checkTime" (list "backup.keepFor" .Values.backup.keepFor 0) }}
{{- include "kvorum.checkTime" (list "backup.maxAge" .Values.backup.maxAge 0) }}

{{- define "kvorum.backup.name" -}}{{ include "kvorum.jobName" (list . "backup") }}{{- end -}}
{{- define "kvorum.backup.claim" -}}{{ .Values.backup.volume.existingClaim | default (include "kvorum.backup.name" .) }}{{- end -}}
{{- define "kvorum.backup.directory" -}}/var/backups/kvorum/{{- end -}}

{{- define "kvorum.backup.prefix" -}}{{ .Values.backup.to | default (include "kvorum.backup.directory" .) | trimSuffix "/" }}/{{- end -}}

{{- /* The value that has backups taken; empty if none does. */}}
{{- define "kvorum.backup.enabled" -}}
{{- if .Values.backup.schedule }}backup.schedule{{ else if .Values.backup.archive.enabled }}backup.archive.enabled{{ end -}}
{{- end -}}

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
{{- with $.Values.restore.at }}
at: {{ quote . }}
{{- end }}
{{- with int64 $.Values.restore.atVersion }}
at_version: {{ . }}
{{- end }}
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
  claimName: {{ include "kvorum.backup.claim" . | quote }}
{{- end -}}

{{- define "kvorum.backup.egress" -}}
{{ include "kvorum.egress.tcp" (list .Values.backup.ports .Values.networkPolicy.storeTo) }}
{{- end -}}

{{- /* The pod of a command that writes backups: (list $ CONTAINER COMMAND OPTIONS). */}}
{{- define "kvorum.backup.podSpec" -}}
{{- $root := index . 0 -}}
{{- $values := $root.Values -}}
{{- $backup := $values.backup -}}
{{- $encrypted := ne $values.tls.mode "none" -}}
{{- $known := and $encrypted $values.scaling.useApi -}}
{{- $archiver := eq (index . 1) "archive" -}}
{{- /* Pod by pod, because the next one is asked if one is cut off. The Service's name also covers pods added later. */ -}}
{{- $service := printf "%s.%s.svc.%s:9090" (include "kvorum.headless" $root) $root.Release.Namespace $values.clusterDomain -}}
{{- $endpoints := list -}}
{{- range until (int (include "kvorum.replicas" $root)) -}}
{{- $endpoints = append $endpoints (printf "%s-%d.%s" (include "kvorum.fullname" $root) (add . $values.firstOrdinal) $service) -}}
{{- end -}}
serviceAccountName: {{ include "kvorum.backup.name" $root }}
automountServiceAccountToken: false
{{ include (ternary "kvorum.movingPodSpec" "kvorum.jobPodSpec" $archiver) $root }}
containers:
  - name: {{ index . 1 }}
    {{- include "kvorum.container" $root | nindent 4 }}
    args:
      {{- toYaml (concat (index . 2) (list (include "kvorum.backup.prefix" $root)) (index . 3)) | nindent 6 }}
      - --endpoints={{ append $endpoints $service | join "," }}
      {{- with int $backup.keep }}
      - --keep={{ . }}
      {{- end }}
      {{- with $backup.keepFor | default (and $backup.archive.enabled $backup.keep "7d") }}
      - {{ printf "--keep-for=%s" . | quote }}
      {{- end }}
      {{- range $backup.encryptTo }}
      - --encrypt-to={{ . }}
      {{- end }}
      {{- if $backup.cloudCredentials }}
      - --cloud-credentials
      {{- end }}
      {{- if eq $backup.takeOver (printf "%s/%s" $root.Release.Namespace $root.Release.Name) }}
      - --take-over
      {{- end }}
    {{- if or $encrypted $archiver }}
    env:
      {{- if $encrypted }}
      - {name: KVORUM_TLS__CA_FILE, value: /var/run/secrets/kvorum/ca.crt}
      {{- end }}
      {{- if $known }}
      - {name: KVORUM_TOKEN_FILE, value: /var/run/secrets/kvorum/token}
      {{- end }}
      {{- if $archiver }}
      {{- include "kvorum.archive.env" $root | nindent 6 }}
      {{- end }}
    {{- end }}
    {{- if $archiver }}
    {{- include "kvorum.archive.probes" $root | nindent 4 }}
    {{- end }}
    {{- with and $backup.to $backup.credentialsSecret }}
    envFrom:
      - secretRef: {name: {{ . | quote }}}
    {{- end }}
    resources:
      {{- toYaml $backup.resources | nindent 6 }}
    volumeMounts:
      - {name: kvorum, mountPath: /var/run/secrets/kvorum, readOnly: true}
      {{- if not $backup.to }}
      - {name: backups, mountPath: {{ include "kvorum.backup.directory" $root }}}
      {{- else if $backup.credentialsSecret }}
      # Where a pod that restores has it, so that a variable can name one of its files for both.
      - {name: credentials, mountPath: /etc/kvorum-restore/credentials, readOnly: true}
      {{- end }}
volumes:
  - name: kvorum
    projected:
      sources:
        {{- if $known }}
        - serviceAccountToken: {audience: {{ include "kvorum.access.audience" $root | quote }}, path: token}
        {{- end }}
        {{- if $encrypted }}
        - secret: {name: {{ include "kvorum.tlsSecret" $root | quote }}, items: [{key: ca.crt, path: ca.crt}]}
        {{- else }} []
        {{- end }}
  {{- if not $backup.to }}
  - {{- include "kvorum.backup.volume" $root | nindent 4 }}
  {{- else if $backup.credentialsSecret }}
  - name: credentials
    # Readable without an fsGroup too. The only container has the same keys in its environment.
    secret: {secretName: {{ $backup.credentialsSecret | quote }}, defaultMode: 0444}
  {{- end }}
{{- end -}}

{{- /* The policy of a pod that works on backups: (list $ COMPONENT WHETHER-IT-ASKS-THE-SERVERS). */}}
{{- define "kvorum.backup.policy" -}}
{{- $root := index . 0 -}}
{{- $policy := $root.Values.networkPolicy -}}
{{- $component := dict "app.kubernetes.io/component" (index . 1) -}}
{{- if $policy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "kvorum.metadata" (list $root (include "kvorum.jobName" (list $root (index . 1))) $component dict "") | nindent 2 }}
spec:
  podSelector: {matchLabels: {{ merge $component (include "kvorum.instanceLabels" $root | fromYaml) | toJson }}}
  policyTypes: [Ingress{{ if $policy.egress }}, Egress{{ end }}]
  {{- if $policy.egress }}
  egress:
    - {{ include "kvorum.egress.dns" $root }}
    {{- if index . 2 }}
    - to: [{podSelector: {matchLabels: {{ include "kvorum.selectorLabels" $root | fromYaml | toJson }}}}]
      ports: [{port: 8090, protocol: TCP}]
    {{- end }}
    {{- if $root.Values.backup.to }}
    - {{ include "kvorum.backup.egress" $root }}
    {{- end }}
    {{- with $policy.extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end -}}

{{- $backup := .Values.backup }}
{{- $enabled := include "kvorum.backup.enabled" . }}
{{- $from := .Values.restore.from }}
{{- $name := include "kvorum.backup.name" . }}
{{- $component := dict "app.kubernetes.io/component" "backup" }}
{{- $metadata := include "kvorum.metadata" (list . $name $component dict "") }}
{{- $encrypted := ne .Values.tls.mode "none" }}
{{- $replicas := int (include "kvorum.replicas" .) }}
{{- $bucket := "^(s3|gs|az)://" }}

{{- if and (regexMatch $bucket $from) (not (or (include "kvorum.restore.credentials" .) $backup.cloudCredentials .Values.extraEnv .Values.extraEnvFrom)) }}
{{- fail "restore.from needs the keys of the object store: set restore.credentialsSecret or backup.credentialsSecret, or backup.cloudCredentials=true" }}
{{- end }}
{{- if and .Values.restore.at (int64 .Values.restore.atVersion) }}
{{- fail "restore.at and restore.atVersion exclude each other" }}
{{- end }}
{{- if and (or .Values.restore.at (int64 .Values.restore.atVersion)) (not $from) }}
{{- fail "restore.at and restore.atVersion need restore.from; without it a new cluster would be empty" }}
{{- end }}
{{- if and (hasPrefix "volume:" $from) (gt $replicas 1) (not (or (has "ReadWriteMany" $backup.volume.accessModes) (has "ReadOnlyMany" $backup.volume.accessModes))) }}
{{- fail "restore.from=volume: mounts the backup volume in every pod, which needs ReadWriteMany in backup.volume.accessModes. With another volume: install with replicaCount=1, then upgrade with restore.from=\"\", then scale" }}
{{- end }}

{{- if $enabled }}
{{- if and $backup.to (not (regexMatch $bucket $backup.to)) }}
{{- fail "backup.to must begin with s3://, gs:// or az://; leave it empty to write to a volume" }}
{{- end }}
{{- if and $backup.to (not (or $backup.credentialsSecret $backup.cloudCredentials)) }}
{{- fail "backup.to needs the keys of the object store: set backup.credentialsSecret, or backup.cloudCredentials=true" }}
{{- end }}
{{- $admin := include "kvorum.access.httpAdmin" . }}
{{- if eq $admin "nobody" }}
{{- fail (printf "%s cannot work with http.admin=nobody, which refuses all snapshots" $enabled) }}
{{- end }}
{{- $known := and $encrypted .Values.scaling.useApi }}
{{- if and (not $known) (or .Values.closed (eq $admin "local")) }}
{{- fail (printf "%s: the pod shows the token of its ServiceAccount, which needs TLS (tls.mode) and scaling.useApi=true. Without them, set closed=false and http.admin=anyone" $enabled) }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "kvorum.metadata" (list . $name $component $backup.serviceAccountAnnotations "") | nindent 2 }}
automountServiceAccountToken: false
{{- if $backup.schedule }}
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
          {{- include "kvorum.backup.podSpec" (list . "backup" (list "snapshot" "save") list) | nindent 10 }}
{{- include "kvorum.backup.policy" (list . "backup" true) }}
{{- end }}
{{- end }}

{{- if and (not $backup.volume.existingClaim) (or (and $enabled (not $backup.to)) (hasPrefix "volume:" $from)) }}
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
  storageClassName: {{ include "kvorum.text" . }}
  {{- end }}
  resources:
    requests:
      storage: {{ $backup.volume.size }}
{{- if not (or (hasPrefix "volume:" $from) $backup.archive.enabled) }}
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
{{- end }}
