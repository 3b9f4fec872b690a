# Written by make chart-docs from values.yaml, for templates/_defaults.tpl.
closed: true
jobs:
  podAnnotations: {}
  podLabels: {}
metrics:
  prometheusRule:
    runbookUrl: ''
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
