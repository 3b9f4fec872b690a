# Three replicas of the shop, each a web server and a worker,
# for the namespace "shop", beside a release "kvorum" in the namespace "kvorum".
apiVersion: v1
kind: ServiceAccount
metadata: {name: web}
automountServiceAccountToken: false
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec:
  selector: {app: shop}
  ports: [{port: 8000}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  replicas: 3
  selector: {matchLabels: {app: shop}}
  template:
    metadata:
      labels: {app: shop}
      annotations: {kubectl.kubernetes.io/default-container: shop}
    spec:
      serviceAccountName: web
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      tolerations:  # leave a dead machine within a minute
        - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 0}
      containers:
        - name: shop
          image: shop:dev
          env: &env
            - name: KVORUM_URL
              value: kvorums://kvorum.kvorum.svc.cluster.local:9090/shop?ca_file=/var/run/secrets/kvorum/ca.crt
          startupProbe: {httpGet: {path: /healthz, port: 8000}, periodSeconds: 2, failureThreshold: 150}
          readinessProbe: {httpGet: {path: /healthz, port: 8000}, periodSeconds: 2, timeoutSeconds: 5}
          livenessProbe: {httpGet: {path: /healthz, port: 8000}, timeoutSeconds: 5}
          securityContext: &unprivileged {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          volumeMounts: &mounts
            - {name: kvorum, mountPath: /var/run/secrets/kvorum, readOnly: true}
        - name: worker
          image: shop:dev
          args: [kvorum, worker, "shop:tasks", --concurrency=2, --health=8001]
          env: *env
          startupProbe: {httpGet: {path: /livez, port: 8001}, periodSeconds: 2, failureThreshold: 150}
          livenessProbe: {httpGet: {path: /livez, port: 8001}, timeoutSeconds: 5}
          securityContext: *unprivileged
          volumeMounts: *mounts
      volumes:
        - name: kvorum
          projected:
            sources:
              - serviceAccountToken: {audience: kvorum, path: token}
              - configMap: {name: kvorum-kvorum-ca, items: [{key: ca.crt, path: ca.crt}]}
