{{/* The user's affinity, with the terms added that keep members apart. */}}
{{- define "quorate.affinity" -}}
{{- $affinity := deepCopy (.Values.affinity | default dict) -}}
{{- $apart := $affinity.podAntiAffinity | default dict -}}
{{- $members := dict "matchLabels" (include "quorate.selector" . | fromYaml) -}}
{{- $host := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $members -}}
{{- $zone := dict "topologyKey" "topology.kubernetes.io/zone" "labelSelector" $members -}}
{{- $preferred := "preferredDuringSchedulingIgnoredDuringExecution" -}}
{{- range list $host $zone -}}
{{- $_ := set $apart $preferred (append (get $apart $preferred | default list) (dict "weight" 100 "podAffinityTerm" .)) -}}
{{- end -}}
{{- if eq .Values.spread.nodes "DoNotSchedule" -}}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" -}}
{{- $_ := set $apart $required (append (get $apart $required | default list) $host) -}}
{{- end -}}
{{- set $affinity "podAntiAffinity" $apart | toYaml -}}
{{- end -}}

{{/*
Zones get no soft constraint, because the scheduler ignores all soft constraints on a node that lacks the label of one of
them. The anti-affinity covers that case.
*/}}
{{- define "quorate.spreadConstraints" -}}
- topologyKey: kubernetes.io/hostname
  maxSkew: 1
  whenUnsatisfiable: {{ .Values.spread.nodes }}
  labelSelector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
{{- if eq .Values.spread.zones "DoNotSchedule" }}
- topologyKey: topology.kubernetes.io/zone
  maxSkew: 1
  whenUnsatisfiable: DoNotSchedule
  labelSelector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
{{- end }}
{{- end -}}
