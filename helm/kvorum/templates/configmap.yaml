{{- include "kvorum.defaults" . }}
# The genesis record. The chart renders it without data, and must not look the data up: Helm removes only what an earlier
# revision has rendered, so upgrades, rollbacks and new installations keep what the first pod has written (service/kvorum/kubernetes/DESIGN.md).
# Uninstalling keeps it if the volumes are kept.
{{- $policy := ternary (dict "helm.sh/resource-policy" "keep") dict (eq (include "kvorum.keepsVolumes" .) "true") }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "kvorum.metadata" (list . (include "kvorum.genesis" .) dict $policy "") | nindent 2 }}
---
# The number of pods, for pods that may not use the Kubernetes API. A change does not restart pods.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "kvorum.metadata" (list . (include "kvorum.scale" .) dict dict "") | nindent 2 }}
data:
  replicas: {{ include "kvorum.replicas" . | quote }}
