{{/*
What the pods of a parent chart need to reach kvorum (docs/operations/other-tools.md). Parent charts depend on these
names and arguments. KVORUM is this chart's context, which a parent has as .Subcharts.kvorum. Each result is one line.
*/}}

{{/* The value of KVORUM_URL: (list KVORUM SUBSPACE). */}}
{{- define "kvorum.client.url" -}}
{{- $root := index . 0 -}}
{{- include "kvorum.defaults" $root -}}
{{- $host := printf "%s.%s.svc.%s" (include "kvorum.fullname" $root) $root.Release.Namespace $root.Values.clusterDomain -}}
{{- $segments := list -}}
{{- range index . 1 | toString | trimAll "/" | splitList "/" -}}
{{- $segments = append $segments (urlquery . | replace "+" "%20") -}}
{{- end -}}
{{- $place := printf "%s:%d/%s" $host (int $root.Values.service.port) (join "/" $segments) -}}
{{- if eq $root.Values.tls.mode "none" -}}
kvorum://{{ $place }}
{{- else -}}
kvorums://{{ $place }}?ca_file=/var/run/secrets/kvorum/ca.crt
{{- end -}}
{{- end -}}

{{/* An item of a container's volumeMounts: KVORUM. The client looks for its token in this directory. */}}
{{- define "kvorum.client.volumeMount" -}}
{name: kvorum, mountPath: /var/run/secrets/kvorum, readOnly: true}
{{- end -}}

{{/*
An item of a pod's volumes, with the token and the CA: KVORUM. The CA comes from the pods' Secret only if the release's
namespace gets no ConfigMap. The pod then sees no key either, but the kubelet of its machine may read the whole Secret.
*/}}
{{- define "kvorum.client.volume" -}}
{{- include "kvorum.defaults" . -}}
{{- $sources := list (dict "serviceAccountToken" (dict "audience" (include "kvorum.access.audience" .) "path" "token")) -}}
{{- $items := list (dict "key" "ca.crt" "path" "ca.crt") -}}
{{- if has .Release.Namespace (include "kvorum.access.caNamespaces" . | fromJsonArray) -}}
{{- $sources = append $sources (dict "configMap" (dict "name" (include "kvorum.access.ca" .) "items" $items)) -}}
{{- else if ne .Values.tls.mode "none" -}}
{{- $sources = append $sources (dict "secret" (dict "name" (include "kvorum.tlsSecret" .) "items" $items)) -}}
{{- end -}}
{{- toJson (dict "name" "kvorum" "projected" (dict "sources" $sources)) -}}
{{- end -}}
