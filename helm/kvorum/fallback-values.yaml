# Written by make chart-docs from values.yaml, for templates/_defaults.tpl.
access:
  caNamespaces: []
  closeExisting: false
  issuers: []
  keySources: []
  publishCa: true
  users: {}
affinity: {}
affinityPreset: soft
backup:
  archive:
    backupEvery: ''
    enabled: false
    every: 5s
  cloudCredentials: false
  credentialsSecret: ''
  encryptTo: []
  keep: 14
  keepFor: ''
  maxAge: 26h
  ports:
  - 443
  prove:
    resources:
      limits:
        memory: 2Gi
      requests:
        cpu: 100m
        memory: 512Mi
    schedule: ''
    scratchSize: ''
    storageClassName: ''
  resources:
    limits:
      memory: 512Mi
    requests:
      cpu: 100m
      memory: 128Mi
  schedule: ''
  serviceAccountAnnotations: {}
  takeOver: ''
  timeZone: ''
  timeoutSeconds: 21600
  to: ''
  volume:
    accessModes:
    - ReadWriteOnce
    existingClaim: ''
    size: 16Gi
    storageClassName: ''
cache:
  maxBytes: ''
closed: true
clusterDomain: cluster.local
commonAnnotations: {}
commonLabels: {}
config: {}
consensus:
  electionTimeoutMs: 1000
  heartbeatIntervalMs: 100
  maxBatchSize: 1024
  maxOutstandingProposals: 1000
console:
  hosts: []
  keys: users
  localOnly: true
diagnosticMode: false
extraArgs: []
extraContainers: []
extraEnv: []
extraEnvFrom: []
extraInitContainers: []
extraObjects: []
extraVolumeMounts: []
extraVolumes: []
firstOrdinal: 0
fullnameOverride: ''
http:
  admin: local
image:
  digest: ''
  pullSecrets: []
  registry: ''
  tag: ''
jobs:
  podAnnotations: {}
  podLabels: {}
leaderService:
  addressType: IPv4
  annotations: {}
  enabled: false
  port: 9090
logging:
  level: info
metrics:
  annotations: false
  dashboard:
    annotations: {}
    enabled: false
    label: grafana_dashboard
    namespace: ''
  podMonitor:
    enabled: false
    labels: {}
    metricRelabelings: []
    relabelings: []
  prometheusRule:
    disabled: []
    enabled: false
    extra: []
    labels: {}
    runbookUrl: ''
  serviceMonitor:
    enabled: false
    labels: {}
    metricRelabelings: []
    relabelings: []
nameOverride: ''
networkPolicy:
  apiTo: []
  clientFrom: []
  enabled: true
  extraEgress: []
  httpFrom: []
  storeTo: []
nodeSelector: {}
podAnnotations: {}
podDisruptionBudget:
  maxUnavailable: 1
podLabels: {}
priorityClassName: ''
probes: {}
rbac:
  create: true
reads:
  allowStaleReads: true
  consistencyLevel: read_index
  maxStalenessMs: 5000
resources: {}
restore:
  at: ''
  atVersion: 0
  credentialsSecret: ''
  from: ''
  identitySecret: ''
  keepExpired: false
  orEmpty: false
reviewTokens: false
runtimeClassName: ''
scaling:
  autoJoin: true
  autoLeave: true
  mode: live
  removeAfterSeconds: 60
  useApi: true
service:
  annotations: {}
  ipFamilyPolicy: ''
  port: 9090
serviceAccount:
  annotations: {}
  create: true
  name: ''
storage:
  accessModes:
  - ReadWriteOnce
  annotations: {}
  quotaShare: 0.75
  retention:
    whenDeleted: Retain
    whenScaled: Retain
  size: 8Gi
  storageClassName: ''
terminationGracePeriodSeconds: 120
tls:
  extraNames: []
  issuerRef: {}
  mode: generated
  peers: require
  required: false
  secretName: ''
tolerations: []
updateStrategy:
  maxUnavailable: 1
  partition: 0
upgrade:
  force: false
  hook: true
