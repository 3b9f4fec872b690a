{{/*
The memory cache, and its place in the pod's memory (docs/operations/production.md#size-the-memory-cache). Sizes are
bytes. A node takes its usual memory, and 1.3 times the cache's limit.
*/}}

{{/* The bytes of a size, as a node reads it. */}}
{{- define "kvorum.cache.setting" -}}
{{- $text := toString . | nospace | upper | replace "I" "i" | replace "_" "" -}}
{{- include "kvorum.bytes" (trimSuffix "B" $text) -}}
{{- end -}}

{{/* RocksDB's block cache and write buffers, and 256 MiB for Python. The defaults are those of a node. */}}
{{- define "kvorum.cache.usualMemory" -}}
{{- $rocksdb := (.Values.config).rocksdb | default dict -}}
{{- $buffers := mul ($rocksdb.write_buffer_size_mb | default 64) ($rocksdb.max_write_buffer_number | default 4) -}}
{{- add 256 ($rocksdb.block_cache_size_mb | default 256) $buffers | mul 0x100000 -}}
{{- end -}}

{{/* What a node needs with a cache of this size, in whole MiB: (list $ BYTES). */}}
{{- define "kvorum.cache.neededMi" -}}
{{- $bytes := mulf 1.3 (index . 1) | addf (include "kvorum.cache.usualMemory" (index . 0)) -}}
{{- divf $bytes 0x100000 | ceil | int64 -}}
{{- end -}}

{{/*
The largest cache that fits the memory limit; empty without a limit. A pod with less than the usual memory has a small
store, which does not fill RocksDB's share. Such a pod still gets a sixteenth of its limit.
*/}}
{{- define "kvorum.cache.room" -}}
{{- $limit := include "kvorum.bytes" (((.Values.resources).limits).memory | default 0) | int64 -}}
{{- if gt $limit 0 -}}
{{- $spare := sub $limit (include "kvorum.cache.usualMemory" .) -}}
{{- max (divf $spare 1.3 | int64) (div $limit 16) -}}
{{- end -}}
{{- end -}}

{{/* The value cache.maxBytes, checked; empty if it is not set. */}}
{{- define "kvorum.cache.wanted" -}}
{{- $given := toString .Values.cache.maxBytes | trim -}}
{{- if $given -}}
{{- $isSize := regexMatch "^[0-9]+(_[0-9]{3})*(\\.[0-9]+)?(e\\+?[0-9]+)? *([kmgt]i?)?b?$" (lower $given) -}}
{{- /* Kubernetes reads 64m as 0.064, so a node refuses that too. */ -}}
{{- if or (not $isSize) (hasSuffix "m" $given) -}}
{{- fail (printf "cache.maxBytes: %q is no size. Write it as in 512Mi, 1.5Gi or 1G, or as a number of bytes." $given) -}}
{{- end -}}
{{- $bytes := include "kvorum.cache.setting" $given | int64 -}}
{{- $isOff := regexMatch "^[0.]+[^0-9]*$" $given -}}
{{- if and (not $isOff) (or (lt $bytes 0x10000) (gt $bytes 0x10000000000)) -}}
{{- fail (printf "cache.maxBytes: %s is not between 64Ki and 1Ti. A number without a unit counts bytes, and 0 switches the cache off." $given) -}}
{{- end -}}
{{- $room := include "kvorum.cache.room" . -}}
{{- if and $room (gt $bytes (int64 $room)) -}}
{{- $set := include "kvorum.set" . -}}
{{- $usualMi := div (include "kvorum.cache.usualMemory" .) 0x100000 -}}
{{- $cause := printf "cache.maxBytes: %s does not fit into resources.limits.memory, which is %v. A node takes 1.3 times the cache's limit, beside its usual %dMi." $given .Values.resources.limits.memory $usualMi -}}
{{- fail (printf "%s Use %sresources.limits.memory=%sMi or more, or %scache.maxBytes=%dMi or less." $cause $set (include "kvorum.cache.neededMi" (list . $bytes)) $set (div $room 0x100000)) -}}
{{- end -}}
{{- $bytes -}}
{{- end -}}
{{- end -}}

{{/* The setting cache.max_bytes; empty if a node's default of 128 MiB fits. */}}
{{- define "kvorum.cache.maxBytes" -}}
{{- $wanted := include "kvorum.cache.wanted" . -}}
{{- $room := include "kvorum.cache.room" . -}}
{{- if $wanted -}}
{{- $wanted -}}
{{- else if and $room (lt (int64 $room) 0x8000000) -}}
{{- $room -}}
{{- end -}}
{{- end -}}

{{/* Empty unless the pod's memory leaves out a cache that somebody has asked for. The chart refuses nothing in config. */}}
{{- define "kvorum.cache.warning" -}}
{{- $given := ((.Values.config).cache).max_bytes | default (include "kvorum.cache.wanted" .) -}}
{{- $bytes := include "kvorum.cache.setting" $given | int64 -}}
{{- $neededMi := include "kvorum.cache.neededMi" (list . $bytes) -}}
{{- $room := include "kvorum.cache.room" . -}}
{{- $request := include "kvorum.bytes" (((.Values.resources).requests).memory | default 0) | int64 -}}
{{- if and $room (gt $bytes (int64 $room)) -}}
config.cache.max_bytes does not fit into the pod's memory, so a full cache can get the leader killed.
Set resources.limits.memory to {{ $neededMi }}Mi or more.
{{- else if and (gt $bytes 0x8000000) $request (lt $request (mul $neededMi 0x100000)) -}}
with a full cache, the leader uses more memory than it requests, and is among the first pods to be evicted.
Set resources.requests.memory to {{ $neededMi }}Mi or more.
{{- end -}}
{{- end -}}
