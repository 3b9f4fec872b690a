{{- include "kvorum.defaults" . }}
{{- /* A mesh reads this. Unless TLS is off or required, the port takes both HTTP and HTTPS. */}}
{{- $http := eq .Values.tls.mode "none" | ternary "http" (.Values.tls.required | default false | ternary "https" "tcp") }}
# For clients; leads to the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "kvorum.metadata" (list . (include "kvorum.fullname" .) (dict "app.kubernetes.io/component" "client") .Values.service.annotations "") | nindent 2 }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector:
    {{- include "kvorum.selectorLabels" . | nindent 4 }}
  ports:
    - name: client
      port: {{ int .Values.service.port }}
      targetPort: client
      protocol: TCP
      appProtocol: tcp
    {{- /* Status and metrics need no token, so they are not offered outside of the cluster. */}}
    {{- if and (eq .Values.service.type "ClusterIP") (ne (int .Values.service.port) 8090) }}
    - name: http
      port: 8090
      targetPort: http
      protocol: TCP
      appProtocol: {{ $http }}
    {{- end }}
---
# For the names of the pods. It includes pods that are not ready: peers need each other to become ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "kvorum.metadata" (list . (include "kvorum.headless" .) (dict "app.kubernetes.io/component" "headless") dict "") | nindent 2 }}
spec:
  type: ClusterIP
  clusterIP: None
  publishNotReadyAddresses: true
  {{- with .Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector:
    {{- include "kvorum.selectorLabels" . | nindent 4 }}
  ports:
    - name: client
      port: 9090
      targetPort: client
      protocol: TCP
      appProtocol: tcp
    - name: peer
      port: 7090
      targetPort: peer
      protocol: TCP
      appProtocol: tcp
    - name: http
      port: 8090
      targetPort: http
      protocol: TCP
      appProtocol: {{ $http }}
{{- if .Values.leaderService.enabled }}
---
# For the leader only. It has no selector: the leader writes its address into the EndpointSlice below.
apiVersion: v1
kind: Service
metadata:
  {{- include "kvorum.metadata" (list . (include "kvorum.leader" .) (dict "app.kubernetes.io/component" "leader") .Values.leaderService.annotations "") | nindent 2 }}
spec:
  type: ClusterIP
  ports:
    - name: client
      port: {{ int .Values.leaderService.port }}
      targetPort: 9090
      protocol: TCP
      appProtocol: tcp
---
# Rendered without endpoints, so that an upgrade keeps what the leader has written.
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  {{- include "kvorum.metadata" (list . (include "kvorum.leader" .) (dict "app.kubernetes.io/component" "leader" "kubernetes.io/service-name" (include "kvorum.leader" .) "endpointslice.kubernetes.io/managed-by" "kvorum") dict "") | nindent 2 }}
addressType: {{ .Values.leaderService.addressType }}
ports:
  - name: client
    port: 9090
    protocol: TCP
    appProtocol: tcp
{{- end }}
