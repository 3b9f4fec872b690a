{{- include "kvorum.defaults" . }}
{{/* A ServiceAccount as NAMESPACE/NAME: (list $ ACCOUNT). A bare name means the release's namespace. */}}
{{- define "kvorum.access.account" -}}
{{- $account := index . 1 -}}
{{- ternary $account (printf "%s/%s" (index . 0).Release.Namespace $account) (contains "/" $account) -}}
{{- end -}}

{{/* The audience that the nodes demand of a ServiceAccount's token. */}}
{{- define "kvorum.access.audience" -}}{{ dig "discovery" "audience" "kvorum" (.Values.config | default dict) }}{{- end -}}

{{/* The nodes' http.admin: local, anyone or nobody. Empty if extraEnv takes it from a Secret or a ConfigMap. */}}
{{- define "kvorum.access.httpAdmin" -}}
{{- $admin := dig "http" "admin" .Values.http.admin (.Values.config | default dict) -}}
{{- range .Values.extraEnv -}}
{{- if eq (upper .name) "KVORUM_HTTP__ADMIN" }}{{ $admin = dig "value" "" . }}{{ end -}}
{{- end -}}
{{- $admin = toString $admin | lower -}}
{{- if has $admin (list "true" "t" "yes" "y" "on" "1") }}local
{{- else if has $admin (list "false" "f" "no" "n" "off" "0") }}nobody
{{- else }}{{ $admin }}{{ end -}}
{{- end -}}

{{/*
Not empty if commands in the pods are administrators, by the nodes' certificate. They could make themselves one anyway,
unless http.admin is nobody. Any CA but the cluster's own might sign the same name for somebody else.
extraEnvFrom may hold either setting, unseen. A user of the same name in access.users replaces the chart's.
*/}}
{{- define "kvorum.access.podsAdminister" -}}
{{- $config := .Values.config | default dict -}}
{{- $ownCa := or (eq .Values.tls.mode "generated") (and (eq .Values.tls.mode "cert-manager") (not .Values.tls.issuerRef)) -}}
{{- $otherFiles := compact (values (pick ($config.tls | default dict) "ca_file" "cert_file")) -}}
{{- range .Values.extraEnv -}}
{{- if has (upper .name) (list "KVORUM_TLS__CA_FILE" "KVORUM_TLS__CERT_FILE") }}{{ $otherFiles = true }}{{ end -}}
{{- end -}}
{{- $allowed := has (include "kvorum.access.httpAdmin" .) (list "local" "anyone") -}}
{{- $replaced := kindIs "map" (get (.Values.access.users | default dict) (printf "%s-pods" (include "kvorum.fullname" .))) -}}
{{- if and .Values.closed $ownCa $allowed (not (or $otherFiles .Values.extraEnvFrom $replaced)) }}true{{ end -}}
{{- end -}}

{{/* The declared users by name, with those of the backups and of the pods. */}}
{{- define "kvorum.access.users" -}}
{{- $users := dict -}}
{{- range $name, $user := .Values.access.users -}}
{{- if not (kindIs "invalid" $user) -}}
{{- $accounts := list -}}
{{- range $user.serviceAccounts -}}
{{- $accounts = append $accounts (include "kvorum.access.account" (list $ .)) -}}
{{- end -}}
{{- $_ := set $users $name (set (deepCopy $user) "serviceAccounts" (uniq $accounts)) -}}
{{- end -}}
{{- end -}}
{{- if include "kvorum.backup.enabled" . -}}
{{- $backup := include "kvorum.backup.name" . -}}
{{- if hasKey $users $backup -}}
{{- fail (printf "access.users.%s: the chart declares this user for the backups; choose another name" $backup) -}}
{{- end -}}
{{- $_ := set $users $backup (dict "serviceAccounts" (list (printf "%s/%s" .Release.Namespace $backup)) "grants" (list (dict "rights" (list "backup")))) -}}
{{- end -}}
{{- if include "kvorum.access.podsAdminister" . -}}
{{- $pods := printf "%s-pods" (include "kvorum.fullname" .) -}}
{{- $certificate := printf "%s.%s.svc.%s" (include "kvorum.headless" .) .Release.Namespace .Values.clusterDomain -}}
{{- $_ := set $users $pods (dict "certificates" (list $certificate) "grants" (list (dict "rights" (list "admin")))) -}}
{{- end -}}
{{- toYaml $users -}}
{{- end -}}

{{/* The ConfigMap with the CA. Two releases of one name may serve the same namespace. */}}
{{- define "kvorum.access.ca" -}}{{ include "kvorum.fullname" . }}-{{ .Release.Namespace }}-ca{{- end -}}

{{/* The namespaces that get it. */}}
{{- define "kvorum.access.caNamespaces" -}}
{{- $namespaces := list -}}
{{- if and (ne .Values.tls.mode "none") .Values.scaling.useApi .Values.access.publishCa -}}
{{- $namespaces = .Values.access.caNamespaces | default list -}}
{{- range $user := .Values.access.users -}}
{{- range ($user | default dict).serviceAccounts -}}
{{- $namespaces = append $namespaces (include "kvorum.access.account" (list $ .) | splitList "/" | first) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $namespaces | uniq | sortAlpha | toJson -}}
{{- end -}}

{{/* The section [access] of kvorum.toml. */}}
{{- define "kvorum.access.settings" -}}
file: /etc/kvorum-access/access.toml
{{- with .Values.access.issuers }}
issuers: {{ toJson . }}
{{- end }}
{{- with .Values.access.keySources }}
key_sources: {{ toJson . }}
{{- end }}
{{- end -}}

{{/* The declaration and its tokens. A missing Secret keeps no pod from starting: the nodes report it. */}}
{{- define "kvorum.access.volume" -}}
{{- $secrets := dict -}}
{{- range $user := include "kvorum.access.users" . | fromYaml -}}
{{- range $user.tokenSecrets -}}
{{- $_ := set $secrets (printf "tokens/%s/%s" .name (.key | default "token")) . -}}
{{- end -}}
{{- end -}}
- name: access
  projected:
    defaultMode: 0440
    sources:
      - configMap:
          name: {{ include "kvorum.fullname" . }}-access
          optional: true
      {{- range $path, $secret := $secrets }}
      - secret:
          name: {{ quote $secret.name }}
          optional: true
          items: [{key: {{ $secret.key | default "token" | quote }}, path: {{ quote $path }}}]
      {{- end }}
{{- end -}}

{{/*
The account and the subspace of the program in NOTES, both of one user. Never an administrator: people copy that pod.
Users with a subspace come first. Without a program, the subspace is any that is declared.
*/}}
{{- define "kvorum.access.program" -}}
{{- $withSubspace := list -}}
{{- $others := list -}}
{{- $ofAnybody := "" -}}
{{- range $user := include "kvorum.access.users" . | fromYaml -}}
{{- $rights := list -}}
{{- $subspace := "" -}}
{{- range $user.grants -}}
{{- $rights = concat $rights .rights -}}
{{- $subspace = $subspace | default .subspace | default "" | trimAll "/" -}}
{{- end -}}
{{- $ofAnybody = $ofAnybody | default $subspace -}}
{{- if and $user.serviceAccounts (not (has "admin" $rights)) (not (has "backup" $rights)) -}}
{{- $program := dict "account" (first $user.serviceAccounts) "subspace" ($subspace | default "shop") -}}
{{- if $subspace }}{{ $withSubspace = append $withSubspace $program }}{{ else }}{{ $others = append $others $program }}{{ end -}}
{{- end -}}
{{- end -}}
{{- concat $withSubspace $others | first | default (dict "account" "" "subspace" ($ofAnybody | default "shop")) | toJson -}}
{{- end -}}

{{/* What NOTES say about access. */}}
{{- define "kvorum.access.notes" -}}
{{- $name := include "kvorum.fullname" . -}}
{{- $exec := printf "kubectl -n %s exec %s-%d -c kvorum -- kvorum" .Release.Namespace $name (int .Values.firstOrdinal) -}}
{{- $program := include "kvorum.access.program" . | fromJson -}}
{{- $account := $program.account -}}
{{- $subspace := ternary "shop" $program.subspace (empty $account) -}}
{{- if .Values.access.closeExisting -}}
The cluster refuses everybody who was given no rights. If it was open, it closes once all of access.users are applied.
{{- else if .Values.closed -}}
A new cluster refuses everybody who was given no rights, and so does a restored one. A cluster that was open before stays
OPEN, and fails helm test, until you declare its users and set access.closeExisting=true.
{{- else -}}
Everybody who reaches the cluster may read and write everything, unless it was closed (docs/security.md).
{{- end }}
This says which it is:

  {{ $exec }} access show
{{- if and .Values.closed (not $account) }}

Let a program in by the ServiceAccount of its pods, here to the subspace "shop", with these values:

  access:
    users:
      shop:
        serviceAccounts: [shop/web]   # namespace/name
        grants: [{rights: [read, write], subspace: shop}]

Or let everybody in: set closed=false, and run

  {{ $exec }} access open
{{- end }}
{{- if and (ne .Values.tls.mode "none") (or .Values.closed .Values.tls.required $account) }}
{{- $account = $account | default "shop/web" | splitList "/" }}

A program's pod, here in the namespace {{ first $account }}; kvorum.connect() needs no arguments in it:

  spec:
    serviceAccountName: {{ last $account | toYaml }}
    containers:
      - name: program
        env:
          - name: KVORUM_URL
            value: {{ include "kvorum.client.url" (list . $subspace) }}
        volumeMounts:
          - {{ include "kvorum.client.volumeMount" . }}
    volumes:
      - name: kvorum
        projected:
          sources:
            - serviceAccountToken: {audience: {{ include "kvorum.access.audience" . | toYaml }}, path: token}
            - configMap: {name: {{ include "kvorum.access.ca" . }}, items: [{key: ca.crt, path: ca.crt}]}
{{ if and .Values.scaling.useApi .Values.access.publishCa }}
The cluster keeps that ConfigMap in the namespaces of declared ServiceAccounts, and in access.caNamespaces.
{{- else }}
Make that ConfigMap, and again whenever the CA changes:

  kubectl -n {{ .Release.Namespace }} get secret {{ include "kvorum.tlsSecret" . }} -o 'go-template={{ "{{" }} index .data "ca.crt" | base64decode {{ "}}" }}' > ca.crt
  kubectl -n {{ first $account }} create configmap {{ include "kvorum.access.ca" . }} --from-file=ca.crt
{{- end }}
{{- end }}
{{- end -}}

{{- if and .Values.access.closeExisting (not .Values.closed) }}
{{- fail "access.closeExisting=true contradicts closed=false: set both to true, or both to false" }}
{{- end }}
{{- $ca := include "kvorum.access.ca" . }}
{{- $namespaces := include "kvorum.access.caNamespaces" . | fromJsonArray }}
{{- $taken := dict }}
# The declared users. Running pods follow a change of it.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "kvorum.metadata" (list . (printf "%s-access" (include "kvorum.fullname" .)) dict dict "") | nindent 2 }}
data:
  access.toml: |
    closed = {{ .Values.access.closeExisting }}
    ca_config_maps = [{{ range $namespaces }}"{{ . }}/{{ $ca }}", {{ end }}]
    [users]
    {{- range $name, $user := include "kvorum.access.users" . | fromYaml }}
    {{- range concat ($user.serviceAccounts | default list) ($user.certificates | default list) }}
    {{- if hasKey $taken . }}
    {{- fail (printf "access.users.%s: %s is the user %s already" $name . (get $taken .)) }}
    {{- end }}
    {{- $_ := set $taken . $name }}
    {{- end }}
    [users.{{ toJson $name }}]
    service_accounts = {{ $user.serviceAccounts | default list | toJson }}
    certificates = {{ $user.certificates | default list | toJson }}
    token_files = [{{ range $user.tokenSecrets }}"tokens/{{ .name }}/{{ .key | default "token" }}", {{ end }}]
    {{- range $user.grants }}
    [[users.{{ toJson $name }}.grants]]
    {{- range $key, $value := . }}
    {{ $key }} = {{ toJson $value }}
    {{- end }}
    {{- end }}
    {{- end }}
{{- range $namespace := $namespaces }}
---
# The leader writes ca.crt into it. Rendered without data, so that no upgrade takes the CA away.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "kvorum.metadata" (list $ $ca dict dict $namespace) | nindent 2 }}
{{- if $.Values.rbac.create }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "kvorum.metadata" (list $ $ca dict dict $namespace) | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $ca }}]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "kvorum.metadata" (list $ $ca dict dict $namespace) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $ca }}
subjects:
  - kind: ServiceAccount
    name: {{ include "kvorum.serviceAccount" $ | quote }}
    namespace: {{ $.Release.Namespace | quote }}
{{- end }}
{{- end }}
