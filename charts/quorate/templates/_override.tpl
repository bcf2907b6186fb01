{{/*
The value podTemplate. A QuorateCluster has the same rules, in objects/pod_template.rs of the controller.
*/}}

{{/* Merges as `kubectl patch` does, because Helm's own merge would replace each list: (list INTO CHANGES) */}}
{{- define "quorate.merge" -}}
{{- $into := index . 0 -}}
{{- $keys := dict "containers" "name" "initContainers" "name" "env" "name" "volumes" "name" "imagePullSecrets" "name" "volumeMounts" "mountPath" "topologySpreadConstraints" "topologyKey" -}}
{{- range $field, $new := index . 1 -}}
{{- $old := get $into $field -}}
{{- if kindIs "invalid" $new -}}
{{- fail (printf "podTemplate can't remove %s" $field) -}}
{{- else if and (kindIs "map" $old) (kindIs "map" $new) -}}
{{- include "quorate.merge" (list $old $new) -}}
{{- else if and (kindIs "slice" $old) (hasKey $keys $field) -}}
{{- $key := get $keys $field -}}
{{- range $item := $new -}}
{{- $same := dict -}}
{{- range $old }}{{ if eq (get . $key) (get $item $key) }}{{ $same = . }}{{ end }}{{ end -}}
{{- if $same }}{{ include "quorate.merge" (list $same $item) }}{{ else }}{{ $old = append $old $item }}{{ end -}}
{{- end -}}
{{- $_ := set $into $field $old -}}
{{- else -}}
{{- $_ := set $into $field $new -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Without changes, the text keeps its comments: (list YAML CHANGES) */}}
{{- define "quorate.overridden" -}}
{{- if index . 1 -}}
{{- $merged := index . 0 | fromYaml -}}
{{- include "quorate.merge" (list $merged (deepCopy (index . 1))) -}}
{{- toYaml $merged -}}
{{- else -}}
{{- index . 0 -}}
{{- end -}}
{{- end -}}

{{/* Refuses what would replace something that a member needs. */}}
{{- define "quorate.checkOverride" -}}
{{- $metadata := .metadata | default dict -}}
{{- $pod := .spec | default dict -}}
{{- $found := list -}}
{{- range keys (omit $metadata "labels" "annotations") }}{{ $found = append $found (print "metadata." .) }}{{ end -}}
{{- range keys (pick ($metadata.labels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance") }}{{ $found = append $found (print "the label " .) }}{{ end -}}
{{- range keys (pick $pod "hostname" "subdomain" "restartPolicy" "readinessGates" "terminationGracePeriodSeconds") }}{{ $found = append $found (print "spec." .) }}{{ end -}}
{{- range $pod.volumes -}}
{{- if has .name (list "data" "server" "peer" "client" "root-password") }}{{ $found = append $found (print "the volume " .name) }}{{ end -}}
{{- end -}}
{{- range $pod.containers -}}
{{- if eq (.name | default "") "quorate" -}}
{{- range keys (pick . "image" "command" "args" "envFrom" "ports" "livenessProbe" "readinessProbe" "startupProbe") }}{{ $found = append $found (print "the member's " .) }}{{ end -}}
{{- range .volumeMounts -}}
{{- if regexMatch "^/(var/lib|etc)/quorate" .mountPath }}{{ $found = append $found (print "the mount " .mountPath) }}{{ end -}}
{{- end -}}
{{- range .env -}}
{{- if eq .name "POD_NAME" }}{{ $found = append $found "the variable POD_NAME" }}{{ end -}}
{{- if hasPrefix "ETCD_" .name }}{{ fail (printf "podTemplate can't set %s: set the members' flags in extraArgs, or their variables in extraEnv" .name) }}{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- with $found }}{{ fail (printf "podTemplate can't set %s, because the members depend on it" (first .)) }}{{ end -}}
{{- end -}}
