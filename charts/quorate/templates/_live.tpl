{{/*
What the cluster has now, and what follows from it. Nothing is found where charts are
rendered without a cluster, as Argo CD does.
*/}}

{{/* The StatefulSet, as JSON. */}}
{{- define "quorate.live" -}}
{{- lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quorate.name" .) | default dict | toJson -}}
{{- end -}}

{{/* What `kubectl scale` has set, or else replicaCount. */}}
{{- define "quorate.replicas" -}}
{{- $live := include "quorate.live" . | fromJson -}}
{{- dig "spec" "replicas" .Values.replicaCount $live | int -}}
{{- end -}}

{{/* The founders that the values asked for at the installation. */}}
{{- define "quorate.requestedFounders" -}}
{{- $notes := dig "metadata" "annotations" dict (include "quorate.live" . | fromJson) -}}
{{- $before := get $notes "quorate.io/requested-founders" | default (get $notes "quorate.io/founders") -}}
{{- if and $before .Values.founders (ne (int $before) (int .Values.founders)) -}}
{{- fail (printf "%s members have founded this cluster, and founders=%v can't change that: remove the value" $before .Values.founders) -}}
{{- end -}}
{{- $before | default .Values.founders | default .Values.replicaCount | int | max 1 -}}
{{- end -}}

{{/* How many pods it takes to use all claims that exist. Ordinals end at 64, as in the controller. */}}
{{- define "quorate.keptVolumes" -}}
{{- $prefix := printf "data-%s-" (include "quorate.name" .) -}}
{{- $pods := 0 -}}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items -}}
{{- if and (regexMatch (printf "^%s[1-9]?[0-9]$" $prefix) .metadata.name) (not .metadata.deletionTimestamp) -}}
{{- $ordinal := trimPrefix $prefix .metadata.name | atoi -}}
{{- if lt $ordinal 64 -}}{{- $pods = max $pods (add1 $ordinal) -}}{{- end -}}
{{- end -}}
{{- end -}}
{{- $pods -}}
{{- end -}}

{{/*
Fixed at the installation, because members that found a cluster together need the same list. Each pod that has a volume of
an earlier installation is a founder. Founders must all agree, and a member with data never does, so pods with empty volumes
can't found a second cluster beside it.
*/}}
{{- define "quorate.founders" -}}
{{- with dig "metadata" "annotations" "quorate.io/founders" "" (include "quorate.live" . | fromJson) -}}
{{- int . | max 1 -}}
{{- else -}}
{{- max (include "quorate.requestedFounders" .) (include "quorate.keptVolumes" .) -}}
{{- end -}}
{{- end -}}

{{/*
The value, or else what the StatefulSet has. Without a cluster to look at, the field is left out, so that a sync of Argo CD
keeps what the controller has set.
*/}}
{{- define "quorate.updateStrategy" -}}
{{- $live := dig "spec" "updateStrategy" dict (include "quorate.live" . | fromJson) -}}
{{- $isOffline := empty (lookup "apps/v1" "StatefulSet" .Release.Namespace "") -}}
{{- $type := .Values.updateStrategy | default $live.type | default (ternary "" "RollingUpdate" $isOffline) -}}
{{- if eq $type "RollingUpdate" -}}
type: RollingUpdate
# The default. Helm can't remove it for OnDelete unless it has set it.
rollingUpdate: {{ $live.rollingUpdate | default (dict "partition" 0) | toJson }}
{{- else if eq $type "OnDelete" -}}
type: OnDelete
rollingUpdate: null
{{- end -}}
{{- end -}}

{{/* A quantity such as 8Gi in bytes, because Kubernetes may write it in another way. */}}
{{- define "quorate.bytes" -}}
{{- $number := regexFind "^[0-9.]+" . | float64 -}}
{{- $unit := regexFind "[a-zA-Z]*$" . -}}
{{- $base := ternary 1024 1000 (hasSuffix "i" $unit) -}}
{{- range until (index (dict "" 0 "k" 1 "K" 1 "M" 2 "G" 3 "T" 4 "P" 5 "E" 6) (trimSuffix "i" $unit)) -}}
{{- $number = mulf $number $base -}}
{{- end -}}
{{- printf "%.0f" $number -}}
{{- end -}}

{{/* Says what to do where Kubernetes would only refuse the change. */}}
{{- define "quorate.checkStorage" -}}
{{- $live := include "quorate.live" . | fromJson -}}
{{- range dig "spec" "volumeClaimTemplates" list $live -}}
{{- $size := .spec.resources.requests.storage -}}
{{- $class := .spec.storageClassName | default "" -}}
{{- if ne (include "quorate.bytes" $.Values.storage.size) (include "quorate.bytes" $size) -}}
{{- fail (printf "storage.size is fixed at the installation: leave it at %s. To enlarge the volumes, edit the size in each PersistentVolumeClaim" $size) -}}
{{- end -}}
{{- if ne $.Values.storage.className $class -}}
{{- fail (printf "storage.className is fixed at the installation: leave it at %q" $class) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
A majority of the members. It is a number, because a percentage would follow a shrinking cluster. Once the controller has
set the number, it stays: while members are added or removed, the controller keeps it higher.
*/}}
{{- define "quorate.minAvailable" -}}
{{- $members := int (include "quorate.replicas" .) -}}
{{- $majority := ternary (add (div $members 2) 1) 0 (ge $members 3) -}}
{{- $live := lookup "policy/v1" "PodDisruptionBudget" .Release.Namespace (include "quorate.name" .) -}}
{{- range dig "metadata" "managedFields" list ($live | default dict) -}}
{{- if and (hasPrefix "quorate" .manager) (hasKey (dig "f:spec" dict .fieldsV1) "f:minAvailable") -}}
{{- $majority = $live.spec.minAvailable -}}
{{- end -}}
{{- end -}}
{{- int $majority -}}
{{- end -}}
