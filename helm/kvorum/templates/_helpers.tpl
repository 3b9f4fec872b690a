{{/* Names. Kubernetes appends an ordinal and a revision's hash to the StatefulSet's, in labels of at most 63 characters. */}}
{{- define "kvorum.fullname" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride -}}
{{- else -}}
{{- $name := default .Chart.Name .Values.nameOverride -}}
{{- ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name) | trunc 52 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{- define "kvorum.headless" -}}{{ include "kvorum.fullname" . }}-headless{{- end -}}
{{- define "kvorum.genesis" -}}{{ include "kvorum.fullname" . }}-genesis{{- end -}}
{{- define "kvorum.scale" -}}{{ include "kvorum.fullname" . }}-scale{{- end -}}
{{- define "kvorum.leader" -}}{{ include "kvorum.fullname" . }}-leader{{- end -}}

{{/* A name from the values as YAML text, also if it looks like a number. A value may bring its own quotes, as in '""'. */}}
{{- define "kvorum.text" -}}{{ toString . | trimAll "\"'" | quote }}{{- end -}}

{{/* How a message begins to set a value. Below a parent chart, a bare name would set the parent's value. */}}
{{- define "kvorum.set" -}}
--set {{ range regexFindAll "/charts/[^/]+" .Template.BasePath -1 }}{{ base . }}.{{ end }}
{{- end -}}

{{- define "kvorum.serviceAccount" -}}
{{- .Values.serviceAccount.name | default (ternary (include "kvorum.fullname" .) "default" .Values.serviceAccount.create) -}}
{{- end -}}

{{/*
.ci/publish writes the published image, as NAME:TAG@DIGEST, into an annotation. In a value, its digest would win over a
user's tag, and --reuse-values would carry it into the next release.
*/}}
{{- define "kvorum.image" -}}
{{- $image := .Values.image -}}
{{- $published := index (.Chart.Annotations | default dict) "kvorum.io/image" | default "" -}}
{{- $name := $image.repository | default (regexReplaceAll ":[^:]*@.*" $published "") | default "kvorum" -}}
{{- $namesHost := regexMatch "^([^/]*[.:][^/]*|localhost)/" ($image.repository | default "") -}}
{{- with $image.registry | default (ternary "" (.Values.global).imageRegistry $namesHost) -}}
{{- $path := hasPrefix (printf "%s:" $name) $published | ternary (regexReplaceAll "^[^/]*/" $name "") $name -}}
{{- $name = printf "%s/%s" (trimSuffix "/" .) $path -}}
{{- end -}}
{{- $tagged := printf "%s:%s" $name ($image.tag | default .Chart.AppVersion) -}}
{{- if $image.digest -}}
{{ $name }}@{{ $image.digest }}
{{- else -}}
{{ hasPrefix (printf "%s@" $tagged) $published | ternary $published $tagged }}
{{- end -}}
{{- end -}}

{{/* Labels. The selector's never change, for a StatefulSet's selector cannot. */}}
{{- define "kvorum.instanceLabels" -}}
app.kubernetes.io/name: {{ default .Chart.Name .Values.nameOverride | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "kvorum.selectorLabels" -}}
{{ include "kvorum.instanceLabels" . }}
app.kubernetes.io/component: server
{{- end -}}

{{/* A version as a label's value. Flux appends "+" and a revision to the chart's. */}}
{{- define "kvorum.labelValue" -}}{{ replace "+" "_" . | trunc 63 | trimAll "-_." }}{{- end -}}

{{/* Metadata of an object: (list $ NAME [labels] [annotations] [namespace]). */}}
{{- define "kvorum.metadata" -}}
{{- $root := index . 0 -}}
{{- $labels := merge (dict) (index . 2 | default dict) (include "kvorum.instanceLabels" $root | fromYaml) -}}
{{- $labels = merge $labels (dict "app.kubernetes.io/version" (include "kvorum.labelValue" $root.Chart.AppVersion) "app.kubernetes.io/managed-by" $root.Release.Service "helm.sh/chart" (include "kvorum.labelValue" (printf "%s-%s" $root.Chart.Name $root.Chart.Version))) $root.Values.commonLabels -}}
name: {{ index . 1 | quote }}
namespace: {{ include "kvorum.text" (index . 4 | default $root.Release.Namespace) }}
labels:
  {{- toYaml $labels | nindent 2 }}
{{- with merge (dict) (index . 3 | default dict) $root.Values.commonAnnotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The Secret with the certificate, its key and the CA. */}}
{{- define "kvorum.tlsSecret" -}}
{{- .Values.tls.secretName | default (printf "%s-tls" (include "kvorum.fullname" .)) -}}
{{- end -}}

{{/* Names that a certificate for the pods must have: those of the pods and Services, and the pod's own. */}}
{{- define "kvorum.tlsNames" -}}
{{- $domain := printf "%s.svc.%s" .Release.Namespace .Values.clusterDomain -}}
{{- $names := list "localhost" (printf "*.%s.%s" (include "kvorum.headless" .) $domain) (printf "%s.%s" (include "kvorum.headless" .) $domain) -}}
{{- range $service := list (include "kvorum.fullname" .) (include "kvorum.leader" .) -}}
{{- $names = concat $names (list $service (printf "%s.%s" $service $.Release.Namespace) (printf "%s.%s.svc" $service $.Release.Namespace) (printf "%s.%s" $service $domain)) -}}
{{- end -}}
{{- toYaml (concat $names .Values.tls.extraNames) -}}
{{- end -}}

{{/* What makes and renews the certificates of tls.mode=generated: (list $ SERVICEACCOUNT). */}}
{{- define "kvorum.certificatesJob" -}}
{{- $root := index . 0 -}}
backoffLimit: 10
activeDeadlineSeconds: 600
# The job refuses to replace a lost CA. Its pod stays, because its log has the advice.
podFailurePolicy:
  rules:
    - action: FailJob
      onExitCodes: {operator: In, values: [2]}
template:
  metadata:
    {{- include "kvorum.jobPodMetadata" (list $root "certificates") | nindent 4 }}
  spec:
    restartPolicy: Never
    serviceAccountName: {{ index . 1 }}
    automountServiceAccountToken: true
    {{- include "kvorum.jobPodSpec" $root | nindent 4 }}
    containers:
      - name: certificates
        {{- include "kvorum.container" $root | nindent 8 }}
        args:
          - certificates
          - --secret={{ include "kvorum.tlsSecret" $root }}
          - --ca-secret={{ include "kvorum.fullname" $root }}-ca
          - 127.0.0.1
          - "::1"
          {{- include "kvorum.tlsNames" $root | nindent 10 }}
        env:
          - name: POD_NAMESPACE
            valueFrom:
              fieldRef:
                fieldPath: metadata.namespace
          - name: CA_IN_USE
            value: {{ index . 2 | quote }}
        resources:
          requests: {cpu: 50m, memory: 96Mi}
          limits: {memory: 256Mi}
{{- end -}}

{{/* A health probe: over HTTPS if the pods take nothing else. */}}
{{- define "kvorum.probe" -}}
{{- $probe := deepCopy (index . 1) -}}
{{- $tls := (index . 0).Values.tls -}}
{{- if and $probe.httpGet (ne $tls.mode "none") $tls.required -}}
{{- $_ := set $probe "httpGet" (merge $probe.httpGet (dict "scheme" "HTTPS")) -}}
{{- end -}}
{{- toYaml $probe -}}
{{- end -}}

{{/* Whether uninstalling keeps the volumes, and with them the genesis record. */}}
{{- define "kvorum.keepsVolumes" -}}
{{- and .Values.storage.enabled (eq .Values.storage.retention.whenDeleted "Retain") -}}
{{- end -}}

{{/* One value of a TOML file. Helm reads whole numbers as floats, which kvorum refuses. */}}
{{- define "kvorum.toml.value" -}}
{{- if kindIs "slice" . -}}
[{{ range $index, $element := . }}{{ if $index }}, {{ end }}{{ include "kvorum.toml.value" $element }}{{ end }}]
{{- else if kindIs "float64" . -}}
{{- if eq . (floor .) }}{{ int64 . }}{{ else }}{{ . }}{{ end -}}
{{- else -}}
{{- toJson . -}}
{{- end -}}
{{- end -}}

{{/* kvorum.toml. Nothing in it may depend on the number of pods, or scaling would restart them all. */}}
{{- define "kvorum.toml" -}}
{{- $discovery := dict
  "method" "kubernetes"
  "statefulset" (include "kvorum.fullname" .)
  "service" (include "kvorum.headless" .)
  "cluster_domain" .Values.clusterDomain
  "api" .Values.scaling.useApi
  "genesis_config_map" (include "kvorum.genesis" .)
  "replicas_file" "/etc/kvorum-scale/replicas"
  "auto_join" .Values.scaling.autoJoin
  "auto_leave" .Values.scaling.autoLeave
  "remove_after_seconds" .Values.scaling.removeAfterSeconds
-}}
{{- if .Values.reviewTokens -}}
{{- $_ := set $discovery "review_tokens" true -}}
{{- end -}}
{{- if .Values.leaderService.enabled -}}
{{- $_ := set $discovery "leader_endpoint_slice" (include "kvorum.leader" .) -}}
{{- end -}}
{{- if or .Values.serviceAccount.create .Values.serviceAccount.name -}}
{{- $_ := set $discovery "service_account" (printf "%s/%s" .Release.Namespace (include "kvorum.serviceAccount" .)) -}}
{{- end -}}
{{- $sections := dict
  "cluster" (dict "form_closed" .Values.closed)
  "access" (include "kvorum.access.settings" . | fromYaml)
  "console" (include "kvorum.console.settings" . | fromYaml)
  "discovery" $discovery
  "database" (dict "base_path" "/var/lib/kvorum")
  "reads" (dict
    "consistency_level" .Values.reads.consistencyLevel
    "allow_stale_reads" .Values.reads.allowStaleReads
    "max_staleness_ms" .Values.reads.maxStalenessMs)
  "consensus" (dict
    "election_timeout_ms" .Values.consensus.electionTimeoutMs
    "heartbeat_interval_ms" .Values.consensus.heartbeatIntervalMs
    "max_batch_size" .Values.consensus.maxBatchSize
    "max_outstanding_proposals" .Values.consensus.maxOutstandingProposals)
  "http" (dict "admin" .Values.http.admin "queue_names" (ternary "always" "open" .Values.networkPolicy.enabled))
  "quota" (dict "volume_share" (.Values.storage.quotaShare | default 0))
  "logging" (dict "log_level" .Values.logging.level)
-}}
{{- if ne .Values.tls.mode "none" -}}
{{- $_ := set $sections "tls" (dict
  "cert_file" "/etc/kvorum-tls/tls.crt"
  "key_file" "/etc/kvorum-tls/tls.key"
  "ca_file" "/etc/kvorum-tls/ca.crt"
  "peers" .Values.tls.peers
  "required" .Values.tls.required) -}}
{{- else if not (dig "tls" "ca_file" "" .Values.config) -}}
{{- $_ := set $sections "tls" (dict "peers" "accept") -}}
{{- end -}}
{{- with include "kvorum.cache.maxBytes" . -}}
{{- $_ := set $sections "cache" (dict "max_bytes" (int64 .)) -}}
{{- end -}}
{{- with include "kvorum.restore.settings" . -}}
{{- $_ := set $sections "restore" (fromYaml .) -}}
{{- end -}}
{{- $sections = mergeOverwrite $sections (deepCopy .Values.config) -}}
{{- range $section, $keys := $sections }}
[{{ $section }}]
{{- range $key, $value := $keys }}
{{ $key }} = {{ include "kvorum.toml.value" $value }}
{{- end }}
{{ end }}
{{- end -}}

{{/* Common to all containers: image and security context. */}}
{{- define "kvorum.container" -}}
image: {{ include "kvorum.image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  {{- toYaml .Values.securityContext | nindent 2 }}
{{- end -}}

{{- define "kvorum.env" -}}
env:
  - name: POD_NAME
    valueFrom:
      fieldRef:
        fieldPath: metadata.name
  - name: POD_NAMESPACE
    valueFrom:
      fieldRef:
        fieldPath: metadata.namespace
  - name: POD_IP
    valueFrom:
      fieldRef:
        fieldPath: status.podIP
  {{- if and (ne .Values.tls.mode "none") .Values.tls.required }}
  # Has the kvorum commands in the pod use TLS.
  - name: KVORUM_TLS__CA_FILE
    value: /etc/kvorum-tls/ca.crt
  {{- end }}
  {{- with .Values.extraEnv }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- with .Values.extraEnvFrom }}
envFrom:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "kvorum.affinity" -}}
{{- if .Values.affinity -}}
{{- toYaml .Values.affinity -}}
{{- else if ne .Values.affinityPreset "none" -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "kvorum.selectorLabels" . | fromYaml)) -}}
podAntiAffinity:
{{- if eq .Values.affinityPreset "hard" }}
  requiredDuringSchedulingIgnoredDuringExecution:
    - {{- toYaml $term | nindent 6 }}
{{- else }}
  preferredDuringSchedulingIgnoredDuringExecution:
    - weight: 100
      podAffinityTerm:
        {{- toYaml $term | nindent 8 }}
{{- end }}
{{- end -}}
{{- end -}}

{{/* How a monitor scrapes a pod. */}}
{{- define "kvorum.scrapeTls" -}}
{{- if and (ne .Values.tls.mode "none") .Values.tls.required -}}
scheme: https
tlsConfig:
  ca:
    secret:
      name: {{ include "kvorum.tlsSecret" . | quote }}
      key: ca.crt
  # Prometheus calls pods by their addresses, which are in no certificate.
  serverName: {{ include "kvorum.fullname" . }}.{{ .Release.Namespace }}.svc
{{- end -}}
{{- end -}}

{{- define "kvorum.scrape" -}}
path: /metrics
interval: {{ .interval }}
scrapeTimeout: {{ .scrapeTimeout }}
{{- with .relabelings }}
relabelings:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .metricRelabelings }}
metricRelabelings:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
