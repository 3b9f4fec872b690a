{{/*
Upgrades that are refused. Where lookup is empty, the hook in preflight.yaml decides the same with ../preflight.py.
Both replace the words in capitals in these messages.
*/}}
{{- define "kvorum.preflight.messages" -}}
{{- $kubectl := printf "kubectl -n %s" .Release.Namespace -}}
{{- $selector := include "kvorum.selectorLabels" . | replace ": " "=" | replace "\n" "," -}}
tls: >-
  tls.peers: the pods that run have "RUNNING", and cannot talk to others with "{{ include "kvorum.tlsStep" . }}".
  Take one step at a time, each with its own upgrade: tls.mode=none, then tls.peers=accept, use, require.
grow: |-
  storage.size: Kubernetes does not let a StatefulSet's RUNNING change to {{ .Values.storage.size }}. Nothing was changed. If the StorageClass allows expansion, these steps grow the volumes while the pods serve:

    {{ $kubectl }} get pvc -l {{ $selector }} -o name | xargs {{ $kubectl }} patch -p '{"spec":{"resources":{"requests":{"storage":"{{ .Values.storage.size }}"}}}}'
    {{ $kubectl }} delete statefulset {{ include "kvorum.fullname" . }} --cascade=orphan

  Then repeat this upgrade with --set replicaCount=REPLICAS, and no other change. For other classes: docs/operations/scale.md#grow-the-volumes
shrink: >-
  storage.size: the volumes have RUNNING, and cannot shrink to {{ .Values.storage.size }}. Nothing was changed. Set storage.size=RUNNING.
quorum: >-
  Not Ready: DOWN. This upgrade would stop a further pod, and the cluster would have no quorum until that one is back.
  Nothing was changed. Repair first: {{ $kubectl }} describe pod DOWN.
  Or accept the outage, for this upgrade only: --set upgrade.force=GENERATION
{{- end -}}

{{- define "kvorum.tlsStep" -}}{{ ternary "none" .Values.tls.peers (eq .Values.tls.mode "none") }}{{- end -}}

{{/* A quantity of Kubernetes in bytes. */}}
{{- define "kvorum.bytes" -}}
{{- $units := dict "m" 1e-3 "" 1 "k" 1e3 "K" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 -}}
{{- mulf (regexFind "^[0-9.]+" .) (get $units (regexFind "[A-Za-z]*$" .)) | int64 -}}
{{- end -}}

{{/* Pods understand each other only if their steps are neighbours; otherwise the rollout would hang. */}}
{{- define "kvorum.preflight.tls" -}}
{{- with $running := include "kvorum.runningTlsStep" . -}}
{{- $steps := dict "none" 0 "accept" 1 "use" 2 "require" 3 -}}
{{- if not (has (sub (get $steps $running) (get $steps (include "kvorum.tlsStep" $)) | int) (list -1 0 1)) -}}
{{- fail ((include "kvorum.preflight.messages" $ | fromYaml).tls | replace "RUNNING" $running) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Kubernetes does not let the size in a StatefulSet change: (list $ STATEFULSET). */}}
{{- define "kvorum.preflight.storage" -}}
{{- $root := index . 0 -}}
{{- $live := index . 1 -}}
{{- range $live.spec.volumeClaimTemplates -}}
{{- $running := .spec.resources.requests.storage -}}
{{- $more := sub (include "kvorum.bytes" $root.Values.storage.size) (include "kvorum.bytes" $running) -}}
{{- if and $root.Values.storage.enabled $more -}}
{{- $message := get (include "kvorum.preflight.messages" $root | fromYaml) (ternary "grow" "shrink" (gt $more 0)) -}}
{{- fail ($message | replace "RUNNING" $running | replace "REPLICAS" (toString $live.spec.replicas)) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
A rollout goes downwards and waits for each pod, but it does not look at the pods below the one that it stops:
(list $ STATEFULSET REPLICAS). A cluster that has no quorum has none to lose, and may need the upgrade for its repair.
*/}}
{{- define "kvorum.preflight.quorum" -}}
{{- $root := index . 0 -}}
{{- $live := index . 1 -}}
{{- $changed := ne (dig "metadata" "annotations" "kvorum.io/pod-template" "" $live) (include "kvorum.podTemplateHash" $root) -}}
{{- $replicas := index . 2 | int -}}
{{- $spare := div (sub $replicas 1) 2 -}}
{{- $down := list -}}
{{- $below := list -}}
{{- range until $replicas -}}
{{- $ordinal := add . (dig "spec" "ordinals" "start" 0 $live) -}}
{{- $name := printf "%s-%d" $live.metadata.name $ordinal -}}
{{- $pod := lookup "v1" "Pod" $root.Release.Namespace $name -}}
{{- $ready := false -}}
{{- range dig "status" "conditions" list $pod -}}
{{- $ready = or $ready (and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp)) -}}
{{- end -}}
{{- if not $ready -}}
{{- $down = append $down $name -}}
{{- else if and (ge $ordinal (int $root.Values.updateStrategy.partition)) (ge (len $down) (max $spare 1)) -}}
{{- if or $changed (ne (get $pod.metadata.labels "controller-revision-hash") (dig "status" "updateRevision" "" $live)) -}}
{{- $below = $down -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $generation := toString $live.metadata.generation -}}
{{- if and $below (le (len $down) $spare) (not (has (toString $root.Values.upgrade.force) (list "true" $generation))) -}}
{{- fail ((include "kvorum.preflight.messages" $root | fromYaml).quorum | replace "DOWN" (join " " $below) | replace "GENERATION" $generation) -}}
{{- end -}}
{{- end -}}

{{/* Tells whether an upgrade replaces pods. */}}
{{- define "kvorum.podTemplateHash" -}}{{ include "kvorum.podTemplate" . | fromYaml | toJson | sha256sum }}{{- end -}}
