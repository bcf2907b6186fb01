{{- if .Values.dashboard.enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorate.name" . }}-dashboard
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.overridden" (list (include "quorate.labels" .) .Values.dashboard.labels) | nindent 4 }}
data:
  {{- /* Grafana needs another file name and uid for each copy. */}}
  {{- $id := printf "%s/%s" .Release.Namespace (include "quorate.name" .) }}
  {{- $own := dict "uid" (printf "quorate-%s" (sha256sum $id | trunc 12)) "title" (printf "Quorate %s" $id) }}
  {{- $dashboard := merge $own (.Files.Get "files/dashboard.json" | fromJson) }}
  {{- /* Each copy opens on its own cluster. The job is the one that the Prometheus operator gives to the PodMonitor. */}}
  {{- $selected := dict "job" $id "namespace" .Release.Namespace "cluster" (include "quorate.name" .) }}
  {{- range $variable := $dashboard.templating.list }}
  {{- with get $selected $variable.name }}{{ $_ := set $variable "current" (dict "text" . "value" .) }}{{ end }}
  {{- /* Grafana would replace a value that Prometheus does not know, and show another cluster under this title. */}}
  {{- if has $variable.name (list "namespace" "cluster") }}
  {{- $_ := set $variable "type" "constant" }}
  {{- $_ := set $variable "query" (get $selected $variable.name) }}
  {{- end }}
  {{- end }}
  quorate-{{ replace "/" "." $id }}.json: {{ $dashboard | toJson | toJson }}
{{- end }}
