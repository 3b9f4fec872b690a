{{/*
The section [console] of kvorum.toml, with what config says of it. An image without a console ignores it.
localOnly does not follow networkPolicy.clientFrom: the client port may be guarded by a policy that the chart can't see.
*/}}
{{- define "kvorum.console.settings" -}}
{{- $values := dict "keys" .Values.console.keys "local_only" .Values.console.localOnly "hosts" .Values.console.hosts -}}
{{- mergeOverwrite $values (dig "console" dict (.Values.config | default dict)) | toYaml -}}
{{- end -}}

{{/* Who sees data: users, anyone or nobody. */}}
{{- define "kvorum.console.keys" -}}
{{- eq (include "kvorum.access.httpAdmin" .) "nobody" | ternary "nobody" (include "kvorum.console.settings" . | fromYaml).keys | lower -}}
{{- end -}}

{{/* How to open it, and how to see data in it. e2e/tests/test_console_from_the_image.py runs these commands. */}}
{{- define "kvorum.console.notes" -}}
{{- $kubectl := printf "kubectl -n %s" .Release.Namespace -}}
{{- $exec := printf "%s exec %s-%d -c kvorum -- kvorum" $kubectl (include "kvorum.fullname" .) (int .Values.firstOrdinal) -}}
{{- $https := and (ne .Values.tls.mode "none") .Values.tls.required -}}
{{- $keys := include "kvorum.console.keys" . -}}
The console is at {{ if $https }}https{{ else }}http{{ end }}://localhost:8090/console/ while this runs{{ if $https }}; your browser does not know the cluster's CA, and warns{{ end }}:

  {{ $kubectl }} port-forward service/{{ include "kvorum.headless" . }} 8090
{{ if eq $keys "nobody" }}
It shows no keys, because console.keys or http.admin is nobody. kvorum console does, on your machine (docs/console.md).
{{- else if .Values.closed }}
To see keys, log in with the token of a user. These commands print one, and make its user an administrator:

  {{ $exec }} user add me
  {{ $exec }} grant me admin
{{- else if eq $keys "anyone" }}
It shows and changes all keys without a login, unless the cluster was closed.
{{- else }}
An open cluster has no login, so it shows no keys. Set console.keys=anyone to see and change them there, or run
kvorum console on your machine (docs/console.md).
{{- end }}
{{- end -}}

{{/* Empty unless the HTTP port may give data to somebody who gets none on the client port. */}}
{{- define "kvorum.console.warning" -}}
{{- $policy := .Values.networkPolicy -}}
{{- $keys := include "kvorum.console.keys" . -}}
{{- $beyond := false -}}
{{- range $policy.httpFrom -}}
{{- $beyond = or $beyond (and $policy.clientFrom (not (has . $policy.clientFrom))) -}}
{{- end -}}
{{- $isRemote := and (ne $keys "nobody") (not (include "kvorum.console.settings" . | fromYaml).local_only) -}}
{{- if and $isRemote (or (eq $keys "anyone") $beyond (not $policy.enabled)) -}}
console.localOnly=false: whoever reaches the HTTP port ({{ if $policy.enabled }}networkPolicy.httpFrom{{ else }}without a NetworkPolicy, every pod{{ end }}) may read and change data
{{ if eq $keys "anyone" }}without a login (console.keys=anyone): all of it if the cluster is open{{ else }}with a user's token{{ end }}.
{{- if not $policy.enabled }}
A policy of your own must guard port 8090 as it does port 9090.
{{- else if $beyond }}
That includes callers that networkPolicy.clientFrom does not list.
{{- end }}
{{- end -}}
{{- end -}}
