{{- $name := include "quorate.name" . }}
{{- $args := include "quorate.args" . | fromYamlArray }}
{{- $override := deepCopy .Values.podTemplate }}
{{- /* Kubernetes copies the name to this older field, and back. If nobody owned that one, the name could never be removed. */}}
{{- with dig "spec" "serviceAccountName" "" $override }}{{ $_ := set $override.spec "serviceAccount" . }}{{ end }}
{{- $taken := concat $args (list "--initial-cluster" "--expect-cluster-id" "--config-file" "--restored-cluster-id" "--superseded-lineages") }}
{{- $given := list }}
{{- range .Values.extraArgs }}{{ $given = append $given (regexFind "^--[^=]+" .) }}{{ end }}
{{- $variables := list }}
{{- range .Values.extraEnv }}
{{- if hasPrefix "ETCD_" .name }}{{ $variables = append $variables (trimPrefix "ETCD_" .name | lower | replace "_" "-" | printf "--%s") }}{{ end }}
{{- end }}
{{- /* A member does not start if a flag and a variable set the same thing. */}}
{{- range concat $args .Values.extraArgs }}
{{- $flag := regexFind "^--[^=]+" . }}
{{- if has $flag $variables }}
{{- fail (printf "extraEnv can't have ETCD_%s, because the members get %s" (trimPrefix "--" $flag | upper | replace "-" "_") $flag) }}
{{- end }}
{{- end }}
{{- $given = concat $given $variables }}
{{- /* The default quota is 2Gi. A member that takes a peer's copy needs room for a second store. */}}
{{- $half := div (include "quorate.bytes" .Values.storage.size | int64) 2 }}
{{- /* The data of a release that runs without this default may not fit it. */}}
{{- $liveSet := include "quorate.live" . | fromJson }}
{{- $fitsQuota := or (empty $liveSet) (dig "spec" "template" dict $liveSet | toJson | contains "--quota-backend-bytes") }}
{{- if and $fitsQuota (lt $half 2147483648) (not (has "--quota-backend-bytes" $given)) }}
{{- $args = append $args (printf "--quota-backend-bytes=%d" $half) }}
{{- end }}
{{- /* Service meshes and source NAT change the address that a peer connects from, and the peer port accepts only one common name anyway. */}}
{{- range list "--auto-disarm-nospace" "--peer-skip-client-san-verification" }}
{{- if not (has . $given) }}{{ $args = append $args . }}{{ end }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  # The controller reads them.
  annotations:
    quorate.io/founders: {{ include "quorate.founders" . | quote }}
    {{- if ne (include "quorate.requestedFounders" .) (include "quorate.founders" .) }}
    quorate.io/requested-founders: {{ include "quorate.requestedFounders" . | quote }}
    {{- end }}
    {{- if eq .Values.tls.source "secrets" }}
    quorate.io/user-secrets: "true"
    {{- end }}
    quorate.io/client-secret: {{ include "quorate.secret" (list . "client") | quote }}
    {{- if eq .Values.bootstrap "restore" }}
    quorate.io/bootstrap: Restore
    {{- end }}
    {{- with .Values.commonLabels }}
    quorate.io/common-labels: {{ toJson . | quote }}
    {{- end }}
    {{- if not .Values.updateStrategy }}
    quorate.io/auto-update-strategy: "true"
    {{- end }}
    quorate.io/volume-bytes: {{ include "quorate.bytes" .Values.storage.size | quote }}
    quorate.io/chart: {{ .Chart.Name | quote }}
    quorate.io/replica-count: {{ .Values.replicaCount | quote }}
    quorate.io/release-revision: {{ .Release.Revision | quote }}
spec:
  replicas: {{ include "quorate.replicas" . }}
  serviceName: {{ $name }}
  # Members need each other to start.
  podManagementPolicy: Parallel
  {{- with include "quorate.updateStrategy" . }}
  updateStrategy: {{- . | nindent 4 }}
  {{- end }}
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  template: {{- include "quorate.overridden" (list (include "quorate.memberPod" (list . $args $taken)) $override) | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        {{- include "quorate.claimMetadata" . | nindent 8 }}
      spec: {{- include "quorate.claim" . | nindent 8 }}
