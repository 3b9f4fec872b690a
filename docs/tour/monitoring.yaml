# Values of kube-prometheus-stack for kind only: whoever reaches a machine of the cluster can view Grafana.
grafana:
  service: {type: NodePort, nodePort: 30030}
  grafana.ini:
    auth.anonymous: {enabled: true, org_role: Viewer}
  # A point every 5 s shows the tour's short steps. The stack's own dashboards have too few samples for that.
  sidecar:
    datasources: {defaultDatasourceScrapeInterval: 5s}
  defaultDashboardsEnabled: false

# The dashboard needs neither of these.
alertmanager: {enabled: false}
nodeExporter: {enabled: false}
