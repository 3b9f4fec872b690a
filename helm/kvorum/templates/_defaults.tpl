{{/*
Completes .Values. Every template includes this first; it prints nothing.

helm upgrade --reuse-values replaces values.yaml by that of the installed chart, so newer values are missing. They come
from added-values.yaml. Older values are left alone: where one is missing, somebody has set it to null.
*/}}
{{- define "kvorum.defaults" -}}
{{- $added := .Files.Get "added-values.yaml" | fromYaml -}}
{{- /* The values of 0.2.0 and later have reviewTokens, and lack quotaShare only if it was set to null. */ -}}
{{- if hasKey .Values "reviewTokens" -}}
{{- $_ := unset $added.storage "quotaShare" -}}
{{- end -}}
{{- include "kvorum.fill" (list .Values $added) -}}
{{- include "kvorum.keepTlsStep" . -}}
{{- include "kvorum.scaling.plan" . -}}
{{- end -}}

{{/*
Adds the keys that are missing: (list VALUES DEFAULTS). Helm's merge would also replace false, 0 and "". Resources count
as one value, so that a limit can be set to null.
*/}}
{{- define "kvorum.fill" -}}
{{- $values := index . 0 -}}
{{- range $key, $default := index . 1 -}}
{{- if kindIs "invalid" (index $values $key) -}}
{{- $_ := set $values $key $default -}}
{{- else if and (kindIs "map" $default) (kindIs "map" (index $values $key)) (ne $key "resources") -}}
{{- include "kvorum.fill" (list (index $values $key) $default) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The step of the running pods: none, accept, use or require. Empty if there are none, or Helm can't look. */}}
{{- define "kvorum.runningTlsStep" -}}
{{- $name := include "kvorum.fullname" . -}}
{{- $pod := dig "spec" "template" dict (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) -}}
{{- /* To grow the volumes, the StatefulSet is deleted while its pods go on. */ -}}
{{- if and (not $pod) .Release.IsUpgrade -}}
{{- $pod = lookup "v1" "Pod" .Release.Namespace (printf "%s-%d" $name (int .Values.firstOrdinal)) -}}
{{- end -}}
{{- with $pod -}}
{{- $text := dig "metadata" "annotations" "kvorum.io/config" "" . -}}
{{- regexFind "(?m)^peers = \"[a-z]+\"" $text | replace "peers = " "" | trimAll "\"" | default "none" -}}
{{- end -}}
{{- end -}}

{{/*
Pods that can't take the default, require, in one step keep theirs, and tls.kept tells NOTES so. Pods without TLS stay
so only if no other value asks for TLS; otherwise preflight.yaml refuses.
*/}}
{{- define "kvorum.keepTlsStep" -}}
{{- $tls := .Values.tls -}}
{{- if and (eq $tls.peers "require") (ne $tls.mode "none") -}}
{{- $running := include "kvorum.runningTlsStep" . -}}
{{- if eq $running "accept" -}}
{{- $_ := mergeOverwrite $tls (dict "peers" "accept" "kept" true) -}}
{{- else if and (eq $running "none") (eq $tls.mode "generated") (not $tls.required) -}}
{{- $_ := mergeOverwrite $tls (dict "mode" "none" "kept" true) -}}
{{- end -}}
{{- end -}}
{{- end -}}
