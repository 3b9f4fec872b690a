{{- range $role := list "web" "worker" "beat" }}
{{- $values := index $.Values $role }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $.Release.Name }}-{{ $role }}
spec:
  replicas: {{ $values.replicas }}
  {{- if eq $role "beat" }}
  strategy: {type: Recreate} # never two at once
  {{- end }}
  selector:
    matchLabels: {app: {{ $.Release.Name }}-{{ $role }}}
  template:
    metadata:
      labels: {app: {{ $.Release.Name }}-{{ $role }}}
    spec:
      serviceAccountName: shop # kvorum.access.users admits this name
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: {{ $role }}
          image: {{ $.Values.image | quote }}
          command: {{ toJson $values.command }}
          env:
            - name: KVORUM_URL
              value: {{ include "kvorum.client.url" (list $.Subcharts.kvorum "shop") | quote }}
            - name: SHOP_HOST
              value: {{ $.Values.host | quote }}
            - name: SHOP_SECRET_KEY
              valueFrom:
                secretKeyRef: {name: {{ $.Release.Name }}-django, key: secret-key}
          volumeMounts:
            - {{ include "kvorum.client.volumeMount" $.Subcharts.kvorum }}
          resources: {{ toJson $values.resources }}
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          {{- if eq $role "web" }}
          readinessProbe:
            httpGet:
              path: /healthz
              port: 8000
              httpHeaders: [{name: Host, value: localhost}] # ALLOWED_HOSTS refuses the pod's address
            periodSeconds: 3
            timeoutSeconds: 3
          lifecycle:
            preStop: # serve on until the Service has stopped sending requests
              exec: {command: [sleep, "5"]}
          {{- end }}
      volumes:
        - {{ include "kvorum.client.volume" $.Subcharts.kvorum }}
{{- end }}
