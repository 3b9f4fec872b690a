# Values of kvorum's chart for docs/kubernetes.md.
image:
  repository: kvorum
  tag: tour

access:
  users:
    writer:
      serviceAccounts: [kvorum-tour/writer]
      grants: [{rights: [read, write], subspace: tour}]

# kube-prometheus-stack uses only objects that are labelled with the name of its Helm release.
metrics:
  serviceMonitor: {enabled: true, labels: {release: monitoring}, interval: 5s, scrapeTimeout: 5s}
  prometheusRule: {enabled: true, labels: {release: monitoring}}
  dashboard: {enabled: true}
