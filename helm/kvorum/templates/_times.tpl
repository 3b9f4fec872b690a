{{/* The whole seconds of a time such as 1w, 1h30m or "7 days", as a node reads it; empty if it is no time. */}}
{{- define "kvorum.seconds" -}}
{{- $part := "[0-9]+(\\.[0-9]+)? *((millisecond|msec|second|sec|minute|min|hour|hr|day|week|wk)s?|ms|[smhdw])" -}}
{{- $units := dict "s" 1 "m" 60 "h" 3600 "d" 86400 "w" 604800 -}}
{{- $text := trim . | lower -}}
{{- $isMaybeMonths := regexMatch "^[^Hh]*[0-9] *M([^A-Za-z]|$)" . -}}
{{- if and (regexMatch (printf "^%s(,? *( and +)?%s)*$" $part $part) $text) (not $isMaybeMonths) -}}
{{- $seconds := 0 -}}
{{- range regexFindAll $part $text -1 -}}
{{- $unit := regexMatch "ms|milli" . | ternary 0.001 (get $units (regexFind "[a-z]" .)) -}}
{{- $seconds = regexFind "[0-9.]+" . | mulf $unit | addf $seconds -}}
{{- end -}}
{{- int64 $seconds -}}
{{- end -}}
{{- end -}}

{{/* Refuses a value that is set, but is no time or is too short: (list NAME VALUE LEAST_SECONDS). */}}
{{- define "kvorum.checkTime" -}}
{{- $name := index . 0 -}}
{{- $least := index . 2 -}}
{{- with index . 1 -}}
{{- $seconds := include "kvorum.seconds" . -}}
{{- if not $seconds -}}
{{- fail (printf "%s: %q is no time. Write a number with s, m (minutes), h, d or w, as in 1h30m." $name .) -}}
{{- else if lt (int64 $seconds) $least -}}
{{- fail (printf "%s: %s is less than %ds." $name . $least) -}}
{{- end -}}
{{- end -}}
{{- end -}}
