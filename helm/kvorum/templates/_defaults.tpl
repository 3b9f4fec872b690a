{{/*
Completes .Values. Every template includes this first; it prints nothing.

A value is missing if somebody has set it to null. Newer values are also missing under helm upgrade --reuse-values, which
replaces values.yaml by that of the installed chart. Both come from fallback-values.yaml.
*/}}
{{- define "kvorum.defaults" -}}
{{- $fallbacks := .Files.Get "fallback-values.yaml" | fromYaml -}}
{{- /* A podAntiAffinity replaces the preset, also if it is null. */ -}}
{{- if hasKey (.Values.affinity | default dict) "podAntiAffinity" -}}
{{- $_ := set .Values "affinityPreset" "none" -}}
{{- end -}}
{{- include "kvorum.dropNulls" (omit .Values "global") -}}
{{- include "kvorum.fill" (list .Values $fallbacks) -}}
{{- /* A drill has the values of production, but takes no backups that it could prove. */ -}}
{{- if and .Values.restore.from (not (include "kvorum.backup.enabled" .)) -}}
{{- $_ := set .Values.backup.prove "schedule" "" -}}
{{- end -}}
{{- range (.Values.global).imagePullSecrets -}}
{{- $secret := ternary (dict "name" .) . (kindIs "string" .) -}}
{{- $_ := set $.Values.image "pullSecrets" (append ($.Values.image.pullSecrets | default list) $secret | uniq) -}}
{{- end -}}
{{- include "kvorum.keepTlsStep" . -}}
{{- include "kvorum.scaling.plan" . -}}
{{- end -}}

{{/* Helm drops a null only where values.yaml has the key. Kubernetes would read resources.limits.cpu=null as 0. */}}
{{- define "kvorum.dropNulls" -}}
{{- range $key, $value := . -}}
{{- if kindIs "map" $value -}}
{{- include "kvorum.dropNulls" $value -}}
{{- else if kindIs "invalid" $value -}}
{{- $_ := unset $ $key -}}
{{- end -}}
{{- end -}}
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
{{- $step := regexFind "(?m)^peers = \"[a-z]+\"" $text | replace "peers = " "" | trimAll "\"" | default "none" -}}
{{- ternary $step "none" (regexMatch "(?m)^cert_file = " $text) -}}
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
