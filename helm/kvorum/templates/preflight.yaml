{{- include "kvorum.defaults" . }}
{{- include "kvorum.preflight.tls" . }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "kvorum.fullname" .) }}
{{- include "kvorum.preflight.storage" (list $ .) }}
{{- include "kvorum.preflight.quorum" (list $ . .spec.replicas) }}
{{- if lt $.Values.scaling.plan.replicas (int .spec.replicas) }}
{{- include "kvorum.preflight.quorum" (list $ . $.Values.scaling.plan.replicas) }}
{{- end }}
{{- include "kvorum.preflight.scaling" (list $ .) }}
{{- end }}
{{- $ownRole := and .Values.rbac.create .Values.scaling.useApi }}
{{- range $rollback := list false true }}
{{- with $ }}
{{- $checksSettings := and .Values.checkConfig (not .Values.diagnosticMode) (not $rollback) }}
{{- if and .Values.upgrade.hook (or $ownRole $rollback $checksSettings) }}
{{- /* The first pod with the new image. If that can't be pulled, no server is touched, and Helm's error has this name. */}}
{{- $name := include "kvorum.jobName" (list . (ternary "check-rollback" "pull-image-and-check" $rollback)) }}
{{- $component := ternary "rollback" "preflight" $rollback }}
{{- $labels := dict "app.kubernetes.io/component" $component }}
{{- /* An installation waits for it only if it would wait for the certificates' job anyway. */}}
{{- $when := ternary "pre-rollback" (ternary "pre-install,pre-upgrade" "pre-upgrade" (eq .Values.tls.mode "generated")) $rollback }}
{{- $hook := dict "helm.sh/hook" $when "helm.sh/hook-weight" "-20" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- /* Helm's records of this revision and at least 50 later ones. The list seldom changes, so helm diff stays empty. */}}
{{- $records := list }}
{{- range until (ternary 100 0 (and $rollback $ownRole)) }}
{{- $records = append $records (printf "sh.helm.release.v1.%s.v%d" $.Release.Name (add . (mul 50 (div $.Release.Revision 50)))) }}
{{- end }}
{{- /* Without a Role of its own, the job before an upgrade checks only the settings. */}}
{{- $useApi := ternary .Values.scaling.useApi $ownRole $rollback }}
{{- $wanted := dict
  "rollback" $rollback
  "name" (include "kvorum.fullname" .)
  "namespace" .Release.Namespace
  "headless" (printf "%s.%s.svc.%s" (include "kvorum.headless" .) .Release.Namespace .Values.clusterDomain)
  "useApi" $useApi
  "replicas" (int .Values.scaling.plan.replicas)
  "grows" (lt (.Values.scaling.plan.running | default .Values.scaling.plan.replicas) .Values.scaling.plan.replicas)
  "firstOrdinal" (int .Values.firstOrdinal)
  "records" $records
  "tlsStep" (include "kvorum.tlsStep" .)
  "size" (ternary .Values.storage.size "" (not (not .Values.storage.enabled)))
  "podTemplate" (include "kvorum.podTemplateHash" .)
  "partition" (int .Values.updateStrategy.partition)
  "force" (toString .Values.upgrade.force)
  "messages" (include "kvorum.preflight.messages" . | fromYaml) }}
{{- if $checksSettings }}
{{- $_ := set $wanted "settings" (include "kvorum.preflight.settings" . | fromJson) }}
{{- end }}
{{- if $ownRole }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "kvorum.metadata" (list . $name $labels $hook "") | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "kvorum.metadata" (list . $name $labels $hook "") | nindent 2 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ include "kvorum.fullname" . | quote }}]
    verbs: [get{{ if $rollback }}, patch{{ end }}]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get]
  {{- if $rollback }}
  # To read which revision is wanted, and to delete the record of a refused rollback.
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: {{ toJson $records }}
    verbs: [get, delete]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "kvorum.metadata" (list . $name $labels $hook "") | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ .Release.Namespace | quote }}
{{- end }}
{{- $spec := include "kvorum.preflight.job" (list . $name $component $ownRole $wanted) }}
{{- $job := ternary $name (include "kvorum.hookName" (list . "pull-image-and-check" $spec)) $rollback }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "kvorum.metadata" (list . $job $labels (merge (dict "helm.sh/hook-weight" "-15" "helm.sh/hook-output-log-policy" "hook-failed") $hook) "") | nindent 2 }}
spec:
  {{- $spec | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{- define "kvorum.preflight.job" -}}
{{- $name := index . 1 -}}
{{- $component := index . 2 -}}
{{- $ownRole := index . 3 -}}
{{- $wanted := index . 4 -}}
{{- with index . 0 -}}
backoffLimit: 0
activeDeadlineSeconds: 600
# Helm leaves a failed hook behind, also at uninstall.
ttlSecondsAfterFinished: 3600
template:
  metadata:
    {{- include "kvorum.jobPodMetadata" (list . $component) | nindent 4 }}
  spec:
    restartPolicy: Never
    {{- if $ownRole }}
    serviceAccountName: {{ $name | quote }}
    {{- /* At an installation, the chart makes the servers' ServiceAccount only after this job. */}}
    {{- else if or $wanted.rollback (not .Values.serviceAccount.create) }}
    serviceAccountName: {{ include "kvorum.serviceAccount" . | quote }}
    {{- end }}
    automountServiceAccountToken: {{ $wanted.useApi }}
    {{- include "kvorum.jobPodSpec" . | nindent 4 }}
    containers:
      - name: preflight
        {{- include "kvorum.container" . | nindent 8 }}
        command:
          - python
          - -Ic
          - |
            {{- .Files.Get "preflight.py" | nindent 12 }}
        args:
          - {{ toJson $wanted | quote }}
        terminationMessagePolicy: FallbackToLogsOnError
        resources:
          requests: {cpu: 50m, memory: 32Mi}
          limits: {memory: 128Mi}
    {{- if not .Values.scaling.useApi }}
        volumeMounts:
          - {name: scale, mountPath: /etc/kvorum-scale, readOnly: true}
    volumes:
      - name: scale
        configMap: {name: {{ include "kvorum.scale" . }}, optional: true}
    {{- end }}
{{- end }}
{{- end }}
