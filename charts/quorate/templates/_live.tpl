{{/*
What the cluster has now, and what follows from it. Nothing is found where charts are
rendered without a cluster, as Argo CD does.
*/}}

{{/* The StatefulSet, as JSON. */}}
{{- define "quorate.live" -}}
{{- if not (hasKey .Values "_live") -}}
{{- $_ := set .Values "_live" (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quorate.name" .) | default dict | toJson) -}}
{{- end -}}
{{- .Values._live -}}
{{- end -}}

{{/* replicaCount if it has changed since the last upgrade, or else what `kubectl scale` has set. */}}
{{- define "quorate.replicas" -}}
{{- $live := include "quorate.live" . | fromJson -}}
{{- $wanted := int .Values.replicaCount -}}
{{- $now := dig "spec" "replicas" $wanted $live | int -}}
{{- if eq (dig "metadata" "annotations" "quorate.io/replica-count" $wanted $live | int) $wanted -}}
{{- $now -}}
{{- else if and (gt $wanted 0) (le $wanted (div $now 2)) (not (dig "metadata" "annotations" "quorate.io/status" "" $live)) -}}
{{- fail (printf "replicaCount=%d would leave no quorum of the %d members, because no controller removes them: install quorate-operator, or remove the members and run `kubectl scale` first" $wanted $now) -}}
{{- else -}}
{{- $wanted -}}
{{- end -}}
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
The value, or else what the StatefulSet has. Without a cluster to look at, Kubernetes' default applies. So the
controller can change to OnDelete, which it does where a rolling update would replace all unready pods at once.
*/}}
{{- define "quorate.updateStrategy" -}}
{{- $live := dig "spec" "updateStrategy" dict (include "quorate.live" . | fromJson) -}}
{{- $isOffline := empty (lookup "apps/v1" "StatefulSet" .Release.Namespace "") -}}
{{- $type := .Values.updateStrategy | default $live.type | default (ternary "" "RollingUpdate" $isOffline) -}}
{{- if eq $type "RollingUpdate" -}}
{{- $default := dict "partition" 0 -}}
{{- if semverCompare ">=1.37.0-0" .Capabilities.KubeVersion.Version }}{{ $_ := set $default "maxUnavailable" 1 }}{{ end -}}
type: RollingUpdate
# The default. Helm can't remove it for OnDelete unless it has set it.
rollingUpdate: {{ $live.rollingUpdate | default $default | toJson }}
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

{{/* The claim template's specification. Kubernetes refuses to change it, so the controller enlarges the claims themselves. */}}
{{- define "quorate.claim" -}}
{{- $global := .Values.global | default dict -}}
{{- $size := .Values.storage.initialSize | default .Values.storage.size -}}
{{- $class := .Values.storage.className | default $global.defaultStorageClass | default $global.storageClass | default "" -}}
{{- range dig "spec" "volumeClaimTemplates" list (include "quorate.live" . | fromJson) -}}
{{- $size = .spec.resources.requests.storage -}}
{{- $class = .spec.storageClassName | default "" -}}
{{- if and $.Values.storage.className (ne $.Values.storage.className $class) -}}
{{- fail (printf "storage.className is fixed at the installation: leave it at %q" $class) -}}
{{- end -}}
{{- end -}}
{{- if lt (include "quorate.bytes" .Values.storage.size | int64) (include "quorate.bytes" $size | int64) -}}
{{- fail (printf "volumes can't shrink: set storage.size to %s or more" $size) -}}
{{- end -}}
accessModes: [ReadWriteOnce]
{{- with $class }}
storageClassName: {{ . | quote }}
{{- end }}
resources:
  requests:
    storage: {{ $size | quote }}
{{- end -}}

{{/* The labels and annotations of the claim template, which Kubernetes refuses to change too. */}}
{{- define "quorate.claimMetadata" -}}
{{- $selector := include "quorate.selector" . -}}
{{- $labels := include "quorate.overridden" (list $selector (omit .Values.storage.labels "app.kubernetes.io/name" "app.kubernetes.io/instance")) -}}
{{- $annotations := .Values.storage.annotations -}}
{{- /* A post-renderer or a webhook may have added to the template. */ -}}
{{- range dig "spec" "volumeClaimTemplates" list (include "quorate.live" . | fromJson) -}}
{{- $live := .metadata -}}
{{- range $field, $wanted := dict "labels" (fromYaml $labels) "annotations" $annotations -}}
{{- range $key, $value := $wanted -}}
{{- if ne (toString $value) (get (get $live $field | default dict) $key) -}}
{{- fail "storage.labels and storage.annotations are fixed at the installation: leave them, and change the claims with kubectl" -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $labels = toYaml $live.labels -}}
{{- $annotations = $live.annotations -}}
{{- end -}}
labels: {{- $labels | nindent 2 }}
{{- with $annotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* A Service that a hook has created is in no earlier manifest, so a rollback would delete it. */}}
{{- define "quorate.keepsService" -}}
{{- $live := lookup "v1" "Service" .Release.Namespace (printf "%s-client" (include "quorate.name" .)) | default dict -}}
{{- $notes := dig "metadata" "annotations" dict $live -}}
{{- if or .Values.importFrom (hasKey $notes "helm.sh/hook") (hasKey $notes "helm.sh/resource-policy") }}true{{ end -}}
{{- end -}}

{{/*
A majority of the members. It is a number, because a percentage would follow a shrinking cluster. While the controller owns the
number, it stays, because Helm could not change it.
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
