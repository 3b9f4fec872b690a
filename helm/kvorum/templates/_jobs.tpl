{{/* The name of a Job or CronJob: (list $ SUFFIX). A CronJob's has at most 52 characters; a hash keeps cut names apart. */}}
{{- define "kvorum.jobName" -}}
{{- $name := include "kvorum.fullname" (index . 0) -}}
{{- $suffix := index . 1 -}}
{{- if gt (add (len $name) (len $suffix)) 51 -}}
{{- $name = printf "%s-%s" (trunc (int (sub 44 (len $suffix))) $name | trimSuffix "-") (sha256sum $name | trunc 6) -}}
{{- end -}}
{{ $name }}-{{ $suffix }}
{{- end -}}

{{/*
The name of a hook's Job: (list $ SUFFIX SPEC). A Job cannot be changed, and kubectl apply does not replace hooks as Helm
does. So another spec gets another name wherever the chart is rendered as an installation, as by helm template.
*/}}
{{- define "kvorum.hookName" -}}
{{- $root := index . 0 -}}
{{- $hash := ternary (printf "-%s" (index . 2 | sha256sum | trunc 6)) "" $root.Release.IsInstall -}}
{{- include "kvorum.jobName" (list $root (print (index . 1) $hash)) -}}
{{- end -}}

{{/* Labels and annotations of a job's pod: (list $ COMPONENT). */}}
{{- define "kvorum.jobPodMetadata" -}}
{{- $root := index . 0 -}}
{{- $labels := merge (dict "app.kubernetes.io/component" (index . 1)) (include "kvorum.instanceLabels" $root | fromYaml) $root.Values.jobs.podLabels $root.Values.commonLabels -}}
{{- $annotations := merge (dict) $root.Values.jobs.podAnnotations $root.Values.commonAnnotations -}}
{{- /* These need only the Kubernetes API, and a mesh's sidecar would keep them from ending. */ -}}
{{- if has (index . 1) (list "certificates" "preflight" "rollback") -}}
{{- $labels = merge $labels (dict "sidecar.istio.io/inject" "false") -}}
{{- $annotations = merge $annotations (dict "linkerd.io/inject" "disabled") -}}
{{- end -}}
{{- toYaml (dict "labels" $labels "annotations" $annotations) -}}
{{- end -}}

{{/* What the specs of all jobs' pods have in common. */}}
{{- define "kvorum.jobPodSpec" -}}
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/*
The same for a pod that leaves a dead machine without the usual five minutes of waiting. An unreachable machine has
already been silent for most of a minute. Kubernetes uses the first toleration that fits a taint.
A pod that tolerates every taint stays: its successor could be placed on the dead machine and evicted, again and again.
*/}}
{{- define "kvorum.movingPodSpec" -}}
{{- $spec := include "kvorum.jobPodSpec" . | fromYaml -}}
{{- $brief := list -}}
{{- range $taint, $seconds := dict "unreachable" 0 "not-ready" 30 -}}
{{- $brief = append $brief (dict "key" (print "node.kubernetes.io/" $taint) "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" $seconds) -}}
{{- end -}}
{{- range $spec.tolerations -}}
{{- if not (or .key .effect) }}{{ $brief = list }}{{ end -}}
{{- end -}}
{{- toYaml (set $spec "tolerations" (concat $brief ($spec.tolerations | default list))) -}}
{{- end -}}
