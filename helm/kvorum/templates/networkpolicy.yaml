{{- include "kvorum.defaults" . }}

{{- /* 5353 is where the DNS of OpenShift listens: a policy sees the port behind the Service. */}}
{{- define "kvorum.egress.dns" -}}
{ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}, {port: 5353, protocol: UDP}, {port: 5353, protocol: TCP}]}
{{- end -}}

{{- /* A rule for TCP: (list PORTS PEERS). Without peers, to any host. */}}
{{- define "kvorum.egress.tcp" -}}
{{- $ports := list -}}
{{- range index . 0 }}{{ $ports = append $ports (dict "port" (int .) "protocol" "TCP") }}{{ end -}}
{{- $rule := dict "ports" $ports -}}
{{- with index . 1 }}{{ $_ := set $rule "to" . }}{{ end -}}
{{- toJson $rule -}}
{{- end -}}

{{- if .Values.networkPolicy.enabled }}
{{- $api := include "kvorum.egress.tcp" (list .Values.networkPolicy.apiPorts .Values.networkPolicy.apiTo) }}
{{- $pods := dict "podSelector" (dict "matchLabels" (include "kvorum.selectorLabels" . | fromYaml)) }}
{{- $release := dict "podSelector" (dict "matchLabels" (include "kvorum.instanceLabels" . | fromYaml)) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "kvorum.metadata" (list . (include "kvorum.fullname" .) dict dict "") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "kvorum.selectorLabels" . | nindent 6 }}
  policyTypes:
    - Ingress
    {{- if .Values.networkPolicy.egress }}
    - Egress
    {{- end }}
  ingress:
    - ports:
        - port: 9090
          protocol: TCP
      {{- with .Values.networkPolicy.clientFrom }}
      from:
        {{- toYaml (append . $release) | nindent 8 }}
      {{- end }}
    - ports:
        - port: 7090
          protocol: TCP
      from:
        {{- toYaml (list $pods) | nindent 8 }}
    - ports:
        - port: 8090
          protocol: TCP
      from:
        {{- toYaml (concat (list $release) .Values.networkPolicy.httpFrom) | nindent 8 }}
  {{- if .Values.networkPolicy.egress }}
  egress:
    - {{ include "kvorum.egress.dns" . }}
    - to:
        {{- toYaml (list $pods) | nindent 8 }}
      ports:
        - port: 9090
          protocol: TCP
        - port: 7090
          protocol: TCP
        - port: 8090
          protocol: TCP
    {{- if .Values.scaling.useApi }}
    - {{ $api }}
    {{- end }}
    {{- with .Values.networkPolicy.extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}

{{- /* For namespaces that deny egress by default. Hooks run before the other objects exist, so their policy is a hook. */}}
{{- if .Values.networkPolicy.egress }}
{{- $generated := eq .Values.tls.mode "generated" }}
{{- $policies := dict "test" (dict "components" (list "test") "rules" (list (include "kvorum.egress.tcp" (list (list 9090 8090) (list $pods))))) }}
{{- if $generated }}
{{- $_ := set $policies "certificates" (dict "components" (list "certificates") "rules" (list $api)) }}
{{- end }}
{{- if or $generated .Values.upgrade.hook }}
{{- $hook := dict "helm.sh/hook" (print (ternary "pre-install," "" $generated) "pre-upgrade,pre-rollback") "helm.sh/hook-weight" "-25" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $status := include "kvorum.egress.tcp" (list (list 8090) (list $pods)) }}
{{- $_ := set $policies "hooks" (dict "components" (list "certificates" "preflight" "rollback") "rules" (list $api $status) "annotations" $hook) }}
{{- end }}
{{- range $name, $policy := $policies }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "kvorum.metadata" (list $ (include "kvorum.jobName" (list $ $name)) dict $policy.annotations "") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "kvorum.instanceLabels" $ | nindent 6 }}
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: {{ toJson $policy.components }}}
  policyTypes: [Egress]
  egress:
    - {{ include "kvorum.egress.dns" $ }}
    {{- range $policy.rules }}
    - {{ . }}
    {{- end }}
    {{- with $.Values.networkPolicy.extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
