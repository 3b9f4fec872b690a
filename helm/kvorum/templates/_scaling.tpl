{{/* The number of pods after this installation or upgrade. */}}
{{- define "kvorum.replicas" -}}{{ .Values.scaling.plan.replicas }}{{- end -}}

{{/*
Decides the number of pods, once for all templates, and sets scaling.plan:

  running   the number before this upgrade; absent if there is none, or Helm can't look
  replicas  the number after it
  given     whether the values have a replicaCount
  record    the replicaCount that the next upgrade compares with; empty if it is not known

The record is an annotation of the StatefulSet. So it changes together with the number, also in an upgrade that fails.
*/}}
{{- define "kvorum.scaling.plan" -}}
{{- if not .Values.scaling.plan -}}
  {{- $given := not (kindIs "invalid" .Values.replicaCount) -}}
  {{- $count := ternary .Values.replicaCount 3 $given | int -}}
  {{- $plan := dict "given" $given "replicas" $count "record" (toString $count) -}}
  {{- $_ := set .Values "replicaCount" $count -}}
  {{- $_ := set .Values.scaling "plan" $plan -}}
  {{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "kvorum.fullname" .) -}}
    {{- include "kvorum.scaling.fromStatefulSet" (list $ .) -}}
  {{- else -}}
    {{- if .Release.IsUpgrade }}{{ include "kvorum.scaling.fromPods" . }}{{ end -}}
  {{- end -}}
  {{- if eq .Values.scaling.mode "values" -}}
    {{- $replicas := ternary $count (max $count $plan.running) $given | int -}}
    {{- $_ := set $plan "replicas" $replicas -}}
    {{- $_ := set $plan "record" (toString $replicas) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Only a replicaCount that has changed scales: (list $ STATEFULSET). */}}
{{- define "kvorum.scaling.fromStatefulSet" -}}
{{- $count := (index . 0).Values.replicaCount -}}
{{- $plan := (index . 0).Values.scaling.plan -}}
{{- $live := index . 1 -}}
{{- $running := int $live.spec.replicas -}}
{{- $former := dig "metadata" "annotations" "kvorum.io/replica-count" "" $live -}}
{{- $changed := ne $former (toString $count) -}}
{{- /*
The record is empty after the volumes have grown. If only Helm has set the number, that number stands in for the record,
but not to shrink: the given count may be older than a kubectl scale. A scale to zero may leave no owner.
*/ -}}
{{- if not $former -}}
  {{- $setByHelm := and $running $live.metadata.managedFields (not (include "kvorum.scaling.otherOwner" $live)) -}}
  {{- $changed = and $setByHelm (gt $count $running) -}}
  {{- if $setByHelm }}{{ $former = toString $running }}{{ end -}}
{{- end -}}
{{- $_ := set $plan "running" $running -}}
{{- if not (and $plan.given $changed) }}{{ $_ := set $plan "replicas" $running }}{{ end -}}
{{- if not $plan.given }}{{ $_ := set $plan "record" $former }}{{ end -}}
{{- end -}}

{{/* To grow the volumes, the StatefulSet is deleted while its pods go on. The new StatefulSet keeps them all. */}}
{{- define "kvorum.scaling.fromPods" -}}
{{- $plan := .Values.scaling.plan -}}
{{- $prefix := printf "%s-" (include "kvorum.fullname" .) -}}
{{- $running := 0 -}}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items -}}
  {{- if and (regexMatch (printf "^%s[0-9]+$" $prefix) .metadata.name) (not .metadata.ownerReferences) -}}
    {{- $running = sub (trimPrefix $prefix .metadata.name | add1) $.Values.firstOrdinal | max $running | int -}}
  {{- end -}}
{{- end -}}
{{- if $running -}}
  {{- $_ := set $plan "running" $running -}}
  {{- $_ := set $plan "replicas" (ternary (max $running .Values.replicaCount) $running $plan.given | int) -}}
  {{- $_ := set $plan "record" "" -}}
{{- end -}}
{{- end -}}

{{/* Who besides Helm has set a StatefulSet's number of pods, such as kubectl. Helm is the owner of serviceName. */}}
{{- define "kvorum.scaling.otherOwner" -}}
{{- $owner := "" -}}
{{- range .metadata.managedFields -}}
  {{- $fields := dig "fieldsV1" "f:spec" dict . -}}
  {{- if and (hasKey $fields "f:replicas") (not (hasKey $fields "f:serviceName")) }}{{ $owner = .manager }}{{ end -}}
{{- end -}}
{{- $owner -}}
{{- end -}}

{{/*
Refuses a changed replicaCount that can't take effect: (list $ STATEFULSET). Server-side apply would report its conflict
only after Helm has changed the other objects. Flux, whose manager is helm-controller, forces conflicts.
*/}}
{{- define "kvorum.preflight.scaling" -}}
{{- $root := index . 0 -}}
{{- $live := index . 1 -}}
{{- $scaling := $root.Values.scaling -}}
{{- $from := $scaling.plan.running -}}
{{- $to := $scaling.plan.replicas -}}
{{- if and (eq $scaling.mode "live") (ne $from $to) -}}
  {{- $refused := printf "replicaCount: Helm can't scale from %d to %d pods" $from $to -}}
  {{- $keep := printf "Nothing was changed. To keep the %d pods, repeat the upgrade with %sreplicaCount=%d" $from (include "kvorum.set" $root) $from -}}
  {{- if and (lt 0 $to) (lt $to $from) (not (and $scaling.useApi $scaling.autoLeave)) -}}
    {{- fail (printf "%s, because with scaling.useApi=false or scaling.autoLeave=false the stopped pods would stay members. %s. If you want %d pods, remove those members first, and then repeat this upgrade with %sscaling.mode=values (docs/operations/restricted.md#without-the-kubernetes-api)." $refused $keep $to (include "kvorum.set" $root)) -}}
  {{- end -}}
  {{- $owner := include "kvorum.scaling.otherOwner" $live -}}
  {{- range $live.metadata.managedFields -}}
    {{- if and $owner (eq .operation "Apply") (ne .manager "helm-controller") (hasKey (dig "fieldsV1" "f:spec" dict .) "f:serviceName") -}}
      {{- fail (printf "%s, because %s has set that number. %s. If you want %d pods, run this command, and then repeat the upgrade:\n\n  kubectl -n %s scale statefulset %s --replicas=%d" $refused $owner $keep $to $root.Release.Namespace $live.metadata.name $to) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}
