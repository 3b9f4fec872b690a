{{- include "kvorum.defaults" . }}
# helm test: writes and reads through every pod. The cluster itself says which pods there are.
apiVersion: v1
kind: Pod
metadata:
  {{- include "kvorum.metadata" (list . (printf "%s-test" (include "kvorum.fullname" .)) (dict "app.kubernetes.io/component" "test") (dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation") "") | nindent 2 }}
spec:
  restartPolicy: Never
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  serviceAccountName: {{ include "kvorum.serviceAccount" . }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    {{- toYaml .Values.podSecurityContext | nindent 4 }}
  containers:
    - name: check
      {{- include "kvorum.container" . | nindent 6 }}
      args:
        - check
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
        secretName: {{ include "kvorum.tlsSecret" . }}
        items: [{key: ca.crt, path: ca.crt}]
    # Says who this pod is, where the cluster asks (docs/security.md).
    - name: token
      projected:
        sources:
          - serviceAccountToken: {audience: kvorum, path: token}
  {{- end }}
  {{- with .Values.nodeSelector }}
  nodeSelector:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.tolerations }}
  tolerations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
