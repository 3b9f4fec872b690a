{{- include "kvorum.defaults" . }}
{{- if eq .Values.tls.mode "generated" }}
{{- $name := include "kvorum.fullname" . }}
{{- $component := dict "app.kubernetes.io/component" "certificates" }}
{{- /* Before an installation or upgrade, a hook makes what is missing: the pods wait for it. Later, a CronJob renews. */}}
{{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $podsHaveTls := not (has (include "kvorum.runningTlsStep" .) (list "" "none")) }}
{{- range $when := list "now" "later" }}
{{- $now := eq $when "now" }}
{{- $this := include "kvorum.jobName" (list $ (ternary "certificates-now" "certificates" $now)) }}
{{- $notes := ternary (merge (dict "helm.sh/hook-weight" "-5") $hook) dict $now }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "kvorum.metadata" (list $ $this $component $notes "") | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "kvorum.metadata" (list $ $this $component $notes "") | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ $name }}-ca, {{ include "kvorum.tlsSecret" $ | quote }}]
    verbs: [get, update]
  # The name of an object that does not exist yet cannot be restricted.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "kvorum.metadata" (list $ $this $component $notes "") | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $this }}
subjects:
  - kind: ServiceAccount
    name: {{ $this }}
    namespace: {{ $.Release.Namespace | quote }}
{{- $spec := include "kvorum.certificatesJob" (list $ $this (or $podsHaveTls (not $now))) }}
{{- $job := ternary (include "kvorum.hookName" (list $ "certificates-now" $spec)) $this $now }}
---
apiVersion: batch/v1
kind: {{ ternary "Job" "CronJob" $now }}
metadata:
  {{- include "kvorum.metadata" (list $ $job $component (ternary (merge (dict "helm.sh/hook-output-log-policy" "hook-failed") $hook) dict $now) "") | nindent 2 }}
spec:
  {{- if $now }}
  # Helm leaves a failed hook behind, and kubectl apply every hook.
  ttlSecondsAfterFinished: 3600
  {{- $spec | nindent 2 }}
  {{- else }}
  schedule: "23 4 * * *"
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 1
  jobTemplate:
    spec:
      {{- $spec | nindent 6 }}
  {{- end }}
{{- end }}
{{- end }}
