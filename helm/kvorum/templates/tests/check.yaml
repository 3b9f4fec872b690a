{{- include "kvorum.defaults" . }}
# helm test: writes and reads through every pod. The cluster itself says which pods there are.
apiVersion: v1
kind: Pod
metadata:
  {{- $pod := include "kvorum.jobPodMetadata" (list . "test") | fromYaml }}
  {{- /* Uninstalling leaves hooks behind. Earlier versions of Helm would delete the pod before --logs has read it. */}}
  {{- $delete := ternary "before-hook-creation,hook-succeeded,hook-failed" "before-hook-creation" (semverCompare ">=4.2.0-0" .Capabilities.HelmVersion.Version) }}
  {{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" $delete "helm.sh/hook-output-log-policy" "hook-failed" }}
  {{- include "kvorum.metadata" (list . (printf "%s-test" (include "kvorum.fullname" .)) $pod.labels (merge $hook $pod.annotations) "") | nindent 2 }}
spec:
  restartPolicy: Never
  serviceAccountName: {{ include "kvorum.serviceAccount" . | quote }}
  automountServiceAccountToken: false
  {{- include "kvorum.jobPodSpec" . | nindent 2 }}
  containers:
    - name: check
      {{- include "kvorum.container" . | nindent 6 }}
      args:
        - check
        - --access
        - --endpoints
        - {{ include "kvorum.fullname" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:{{ int .Values.service.port }}
      {{- if ne .Values.tls.mode "none" }}
      env:
        - name: KVORUM_TLS__CA_FILE
          value: /etc/kvorum-tls/ca.crt
      volumeMounts:
        - name: tls
          mountPath: /etc/kvorum-tls
          readOnly: true
        - name: token
          mountPath: /var/run/secrets/kvorum
          readOnly: true
      {{- end }}
      resources:
        requests: {cpu: 50m, memory: 64Mi}
        limits: {memory: 256Mi}
  {{- if ne .Values.tls.mode "none" }}
  volumes:
    - name: tls
      secret:
        secretName: {{ include "kvorum.tlsSecret" . | quote }}
        items: [{key: ca.crt, path: ca.crt}]
    # Says who this pod is, where the cluster asks (docs/security.md).
    - name: token
      projected:
        sources:
          - serviceAccountToken: {audience: {{ include "kvorum.access.audience" . | quote }}, path: token}
  {{- end }}
