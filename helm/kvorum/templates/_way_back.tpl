{{/* What NOTES say about the way back to the previous release (docs/operations/upgrade.md#the-cluster-version). */}}

{{/* The pin of a pod template, if it holds the cluster version below this release's, which is 11. */}}
{{- define "kvorum.wayBack.pin" -}}
{{- $pin := dig "metadata" "annotations" "kvorum.io/config" "" . | regexFind "(?m)^version_max = \"?[0-9]+" | regexFind "[0-9]+" -}}
{{- range (first (dig "spec" "containers" (list dict) .)).env -}}
{{- if eq (upper .name) "KVORUM_CLUSTER__VERSION_MAX" }}{{ $pin = toString .value }}{{ end -}}
{{- end -}}
{{- if and (int $pin) (lt (int $pin) 11) }}{{ $pin }}{{ end -}}
{{- end -}}

{{/* The release of a pod template, such as 0.14: (list TEMPLATE VERSION). VERSION counts unless the image's tag names one. */}}
{{- define "kvorum.wayBack.release" -}}
{{- $image := (first (dig "spec" "containers" (list dict) (index . 0))).image | default "" -}}
{{- regexFind ":v?0\\.[0-9]+\\.[0-9]+[^/]*$" $image | default (index . 1) | regexFind "[0-9]+\\.[0-9]+" -}}
{{- end -}}

{{- define "kvorum.wayBack.notes" -}}
{{- with $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "kvorum.fullname" .) -}}
{{- $before := $live.spec.template -}}
{{- $after := include "kvorum.podTemplate" $ | fromYaml -}}
{{- $release := regexFind "[0-9]+\\.[0-9]+" $.Chart.AppVersion -}}
{{- $ran := include "kvorum.wayBack.release" (list $before (dig "metadata" "labels" "app.kubernetes.io/version" "" $live)) -}}
{{- $sameClusterVersion := list "0.14" $release -}}
{{- $wasOpen := or (not (has $ran $sameClusterVersion)) (include "kvorum.wayBack.pin" $before) -}}
{{- if and $wasOpen (eq (include "kvorum.wayBack.release" (list $after $release)) $release) -}}
{{- with include "kvorum.wayBack.pin" $after -}}
NOTE: the pin holds the cluster version at {{ . }}, so you can still return to a release of that version. Removing the pin ends
that, and enables the newer features (docs/operations/upgrade.md#the-cluster-version).
{{- else -}}
WARNING: there is no way back. Once all pods have this upgrade, the cluster version rises, and an earlier image refuses
the data. Do not use helm rollback (docs/operations/upgrade.md#roll-back).
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
