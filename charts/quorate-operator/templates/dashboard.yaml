{{- /* `helm upgrade --reuse-values` takes the defaults of the old chart, which may lack these values. */}}
{{- $values := .Values.dashboard | default dict }}
{{- if $values.enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "operator.name" . }}-dashboard
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "operator.labels" . | nindent 4 }}
    {{- $values.labels | default (dict "grafana_dashboard" "1") | toYaml | nindent 4 }}
data:
  {{- /* Grafana needs another file name and uid for each copy. */}}
  {{- $id := printf "%s/%s" .Release.Namespace (include "operator.name" .) }}
  {{- $own := dict "uid" (printf "quorate-controller-%s" (sha256sum $id | trunc 12)) "title" (printf "Quorate controller %s" $id) }}
  {{- $dashboard := merge $own (.Files.Get "files/dashboard.json" | fromJson) }}
  {{- /* Each copy opens on the job that the Prometheus operator gives to its PodMonitor. */}}
  {{- range $dashboard.templating.list }}
  {{- if eq .name "job" }}{{ $_ := set . "current" (dict "text" $id "value" $id) }}{{ end }}
  {{- end }}
  quorate-controller-{{ replace "/" "." $id }}.json: {{ $dashboard | toJson | toJson }}
{{- end }}
