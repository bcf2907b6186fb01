{{- if .Values.crds.enabled }}
{{- /* Kubernetes deletes all objects of a kind with its definition, so no tool may prune one. */}}
{{- $annotations := dict
  "helm.sh/resource-policy" "keep"
  "argocd.argoproj.io/sync-options" "Prune=false,Delete=false"
  "kustomize.toolkit.fluxcd.io/prune" "disabled" }}
{{- $keep := dict "metadata" (dict "labels" (include "operator.labels" . | fromYaml) "annotations" $annotations) }}
{{- range .Files.Get "files/crds.yaml" | splitList "\n---\n" }}
---
{{ merge (fromYaml .) $keep | toYaml }}
{{- end }}
{{- end }}
