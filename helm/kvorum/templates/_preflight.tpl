{{/*
Upgrades and rollbacks that are refused. Where lookup is empty, the hooks in preflight.yaml decide with ../preflight.py.
Both replace the words in capitals in these messages.
*/}}
{{- define "kvorum.preflight.messages" -}}
{{- $kubectl := printf "kubectl -n %s" .Release.Namespace -}}
{{- $selector := include "kvorum.selectorLabels" . | replace "\"" "" | replace ": " "=" | replace "\n" "," -}}
{{- $helm := printf "helm -n %s" .Release.Namespace -}}
{{- $set := include "kvorum.set" . -}}
{{- $keep := ternary "RUNNING" "null" (eq .Values.scaling.mode "values") -}}
{{- /* Without a version, a registry gives its newest chart. A parent's version is not known here. */ -}}
{{- $chart := ternary (print "CHART --version " .Chart.Version) "CHART" (eq $set "--set ") -}}
{{- $return := printf "%s get values %s --revision REVISION -o yaml > revision-REVISION.yaml && %s upgrade %s %s --reset-values -f revision-REVISION.yaml %sreplicaCount=%s" $helm .Release.Name $helm .Release.Name $chart $set $keep -}}
tls: >-
  tls.peers: the pods that run have "RUNNING", and cannot talk to others with "{{ include "kvorum.tlsStep" . }}".
  Take one step at a time, each with its own upgrade: tls.mode=none, then tls.peers=accept, use, require.
settings: |-
  The pods would not start with these settings. Nothing was changed.

  REASON

  Correct the value. To remove a key under config, add {{ $set }}config.SECTION.KEY=null; for a whole section, {{ $set }}config.SECTION=null.
grow: |-
  storage.size: Kubernetes does not let a StatefulSet's RUNNING change to {{ .Values.storage.size }}. Nothing was changed. If the StorageClass allows expansion, these steps grow the volumes while the pods serve:

    {{ $kubectl }} get pvc -l {{ $selector }} -o name | xargs {{ $kubectl }} patch -p '{"spec":{"resources":{"requests":{"storage":"{{ .Values.storage.size }}"}}}}'
    {{ $kubectl }} delete statefulset {{ include "kvorum.fullname" . }} --cascade=orphan

  Then repeat this upgrade with {{ $set }}replicaCount=REPLICAS, and no other change. For other classes: docs/operations/scale.md#grow-the-volumes
shrink: >-
  storage.size: the volumes have RUNNING, and cannot shrink to {{ .Values.storage.size }}. Nothing was changed. Set storage.size=RUNNING.
quorum: >-
  Not Ready: DOWN. This upgrade would stop a further pod, and the cluster could have no quorum until that one is back.
  Nothing was changed. {{ include "kvorum.preflight.repair" . }}
  Or accept the outage, for this upgrade only: {{ $set }}upgrade.force=GENERATION
version: >-
  The image {{ include "kvorum.image" . }} cannot open the data: the cluster version is RUNNING, and the image knows up to NEWEST.
  Nothing was changed. Keep the image that runs, or restore a backup of the earlier release (docs/operations/upgrade.md#roll-back).
orphans: >-
  RUNNING pods run without a StatefulSet, and the new StatefulSet would have {{ include "kvorum.replicas" . }}. Nothing was changed.
  To keep the RUNNING pods, set replicaCount=RUNNING.
number: |-
  This rollback would change the number of pods from RUNNING to {{ include "kvorum.replicas" . }}. Nothing was changed. To go back and keep RUNNING pods, run this with the chart of that revision:

    {{ $return }}
restored: |-
  The pods return to the image and the settings of revision REVISION, and their number stays RUNNING. Helm's own rollback was stopped, because it would change that number to {{ include "kvorum.replicas" . }}. Other objects, such as Services and jobs, stay as the failed upgrade left them. Correct the upgrade and repeat it, with a longer --timeout if it only ran out of time. Or, to take those objects back too, run this with the chart of that revision:

    {{ $return }}
instead: >-
  A rollback cannot do that. Go back with helm upgrade (docs/operations/upgrade.md#helms-rollbacks).
pending: |-
  Helm leaves this rollback pending, and takes no upgrade until you delete its record. Flux needs no such step.

    {{ $kubectl }} delete secret -l owner=helm,name={{ .Release.Name }},status=pending-rollback
{{- end -}}

{{/* kvorum's Events are on the StatefulSet. A pod's own Events say only why it does not run. */}}
{{- define "kvorum.preflight.repair" -}}
{{- $describe := printf "kubectl -n %s describe" .Release.Namespace -}}
Repair first. If a pod runs, its node may be damaged or waiting: {{ $describe }} statefulset {{ include "kvorum.fullname" . }}. If a pod does not run: {{ $describe }} pod DOWN.
{{- end -}}

{{- define "kvorum.tlsStep" -}}{{ ternary "none" .Values.tls.peers (eq .Values.tls.mode "none") }}{{- end -}}

{{/* A quantity of Kubernetes in bytes; 0 if it is none. Helm reads a large number as in 2e+09. */}}
{{- define "kvorum.bytes" -}}
{{- $units := dict "m" 1e-3 "" 1 "k" 1e3 "K" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 -}}
{{- $text := toString . | trim -}}
{{- $number := regexFind "^\\+?[0-9.]+([eE][-+]?[0-9]+)?" $text -}}
{{- mulf $number (get $units (trimPrefix $number $text)) | int64 -}}
{{- end -}}

{{/*
The file and the variables with which the first pod would start. Variables from elsewhere are left out: a Secret or a
ConfigMap may change with this upgrade, and the hook would see the old one.
*/}}
{{- define "kvorum.preflight.settings" -}}
{{- $variables := dict "POD_NAME" (printf "%s-%d" (include "kvorum.fullname" .) (int .Values.firstOrdinal)) "POD_NAMESPACE" .Release.Namespace -}}
{{- range .Values.extraEnv -}}
{{- $value := toString .value -}}
{{- if and .value (regexMatch "(?i)^KVORUM_" .name) (not (contains "$(" $value)) -}}
{{- $_ := set $variables .name $value -}}
{{- end -}}
{{- end -}}
{{- toJson (dict "file" (include "kvorum.toml" .) "variables" $variables) -}}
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

{{/* Not empty if a pod exists, stays and is Ready. */}}
{{- define "kvorum.isReady" -}}
{{- range dig "status" "conditions" list . -}}
{{- if and (eq .type "Ready") (eq .status "True") (not $.metadata.deletionTimestamp) }}true{{ end -}}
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
{{- if not (include "kvorum.isReady" $pod) -}}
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
