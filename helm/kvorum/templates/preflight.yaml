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
{{- if and .Values.upgrade.hook .Values.rbac.create .Values.scaling.useApi }}
{{- /* The first pod with the new image. If that can't be pulled, no server is touched, and Helm's error has this name. */}}
{{- $name := include "kvorum.jobName" (list . "pull-image-and-check") }}
{{- $component := dict "app.kubernetes.io/component" "preflight" }}
{{- /* An installation waits for it only if it would wait for the certificates' job anyway. */}}
{{- $when := ternary "pre-install,pre-upgrade" "pre-upgrade" (eq .Values.tls.mode "generated") }}
{{- $hook := dict "helm.sh/hook" $when "helm.sh/hook-weight" "-20" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $wanted := dict
  "name" (include "kvorum.fullname" .)
  "namespace" .Release.Namespace
  "tlsStep" (include "kvorum.tlsStep" .)
  "size" (ternary .Values.storage.size "" (not (not .Values.storage.enabled)))
  "podTemplate" (include "kvorum.podTemplateHash" .)
  "partition" (int .Values.updateStrategy.partition)
  "force" (toString .Values.upgrade.force)
  "messages" (include "kvorum.preflight.messages" . | fromYaml) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "kvorum.metadata" (list . $name $component $hook "") | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "kvorum.metadata" (list . $name $component $hook "") | nindent 2 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ include "kvorum.fullname" . }}]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "kvorum.metadata" (list . $name $component $hook "") | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ .Release.Namespace }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "kvorum.metadata" (list . $name $component (merge (dict "helm.sh/hook-weight" "-15" "helm.sh/hook-output-log-policy" "hook-failed") $hook) "") | nindent 2 }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 600
  # Helm leaves a failed hook behind, also at uninstall.
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      {{- include "kvorum.jobPodMetadata" (list . "preflight") | nindent 6 }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: true
      {{- include "kvorum.jobPodSpec" . | nindent 6 }}
      containers:
        - name: preflight
          {{- include "kvorum.container" . | nindent 10 }}
          command:
            - python
            - -Ic
            - |
              {{- .Files.Get "preflight.py" | nindent 14 }}
          args:
            - {{ toJson $wanted | quote }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: {cpu: 50m, memory: 32Mi}
            limits: {memory: 128Mi}
{{- end }}
