# The kind cluster of docs/kubernetes.md.
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
nodes:
  - role: control-plane
    extraPortMappings:
      # Grafana's node port. Without a hostPort, kind chooses a free port.
      - {containerPort: 30030, listenAddress: 127.0.0.1}
  - role: worker
  - role: worker
  - role: worker
