# Written by make chart-docs from values.yaml, for templates/_defaults.tpl.
access:
  caNamespaces: []
  closeExisting: false
  issuers: []
  keySources: []
  publishCa: true
  users: {}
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
console:
  hosts: []
  keys: users
  localOnly: true
jobs:
  podAnnotations: {}
  podLabels: {}
metrics:
  prometheusRule:
    runbookUrl: ''
networkPolicy:
  apiTo: []
  storeTo: []
restore:
  at: ''
  atVersion: 0
  credentialsSecret: ''
  from: ''
  identitySecret: ''
  keepExpired: false
  orEmpty: false
reviewTokens: false
storage:
  quotaShare: 0.75
tls:
  extraNames: []
  issuerRef: {}
  mode: generated
  peers: require
  required: false
  secretName: ''
upgrade:
  force: false
  hook: true
