{{- include "kvorum.defaults" . }}
{{- if .Values.networkPolicy.enabled }}
{{- $pods := dict "podSelector" (dict "matchLabels" (include "kvorum.selectorLabels" . | fromYaml)) }}
{{- $release := dict "podSelector" (dict "matchLabels" (include "kvorum.instanceLabels" . | fromYaml)) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "kvorum.metadata" (list . (include "kvorum.fullname" .) dict dict "") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "kvorum.selectorLabels" . | nindent 6 }}
  policyTypes:
    - Ingress
    {{- if .Values.networkPolicy.egress }}
    - Egress
    {{- end }}
  ingress:
    - ports:
        - port: 9090
          protocol: TCP
      {{- with .Values.networkPolicy.clientFrom }}
      from:
        {{- toYaml (append . $release) | nindent 8 }}
      {{- end }}
    - ports:
        - port: 7090
          protocol: TCP
      from:
        {{- toYaml (list $pods) | nindent 8 }}
    - ports:
        - port: 8090
          protocol: TCP
      from:
        {{- toYaml (concat (list $release) .Values.networkPolicy.httpFrom) | nindent 8 }}
  {{- if .Values.networkPolicy.egress }}
  egress:
    # 5353 is where the DNS of OpenShift listens: a policy sees the port behind the Service.
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
        - port: 5353
          protocol: UDP
        - port: 5353
          protocol: TCP
    - to:
        {{- toYaml (list $pods) | nindent 8 }}
      ports:
        - port: 9090
          protocol: TCP
        - port: 7090
          protocol: TCP
        - port: 8090
          protocol: TCP
    {{- if .Values.scaling.useApi }}
    - ports:
        {{- range .Values.networkPolicy.apiPorts }}
        - port: {{ int . }}
          protocol: TCP
        {{- end }}
    {{- end }}
    {{- with .Values.networkPolicy.extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
{{- end }}
