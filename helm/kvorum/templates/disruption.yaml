{{- include "kvorum.defaults" . }}
{{- if .Values.podDisruptionBudget.enabled }}
# One at a time whatever the number of pods: a minimum would block every drain of a single pod.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "kvorum.metadata" (list . (include "kvorum.fullname" .) dict dict "") | nindent 2 }}
spec:
  maxUnavailable: {{ int .Values.podDisruptionBudget.maxUnavailable }}
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "kvorum.selectorLabels" . | nindent 6 }}
{{- end }}
