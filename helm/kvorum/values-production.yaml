# A sized, watched and backed-up cluster, with an administrator and a first program (docs/operations/install.md).
# Copy this file, and keep your copy outside the cluster: a restore needs it.

image:
  repository: registry.example/kvorum

# For up to 1,000 programs, and 2 GiB of small values or 4 GiB of large ones (docs/operations/production.md).
resources:
  requests: {cpu: 1, memory: 1Gi}
storage:
  size: 20Gi
# Each of the three pods gets a machine of its own.
affinityPreset: hard

# For kube-prometheus-stack, installed as the release "monitoring" in the namespace "monitoring".
metrics:
  serviceMonitor: {enabled: true, labels: {release: monitoring}}
  prometheusRule: {enabled: true, labels: {release: monitoring}}
  dashboard: {enabled: true}

# Any moment of the last week can be restored, and a job tries a restore every night.
backup:
  to: s3://my-bucket/kvorum/
  credentialsSecret: bucket
  schedule: "17 */6 * * *"
  maxAge: 7h
  keepFor: 7d
  archive: {enabled: true}
  prove: {schedule: "43 4 * * *"}

access:
  users:
    ops:
      serviceAccounts: [ops]
      grants: [{rights: [admin]}]
    shop:
      serviceAccounts: [shop/web]
      grants: [{rights: [read, write], subspace: shop}]

# The administrator's ServiceAccount. The namespace shop must exist: it belongs to your program, as does the account web.
extraObjects:
  - apiVersion: v1
    kind: ServiceAccount
    metadata: {name: ops, namespace: "{{ .Release.Namespace }}"}
