{{- /*
Completes and checks the values. Helm renders the templates in reverse alphabetical order, so this one comes first.
`helm upgrade --reuse-values` takes the defaults of the old chart, which lack the values that were added since.
*/}}
{{- $added := dict
  "bootstrap" "empty"
  "clients" (dict "mode" "mutualTLS" "rootPassword" (dict "secret" "" "key" "password"))
  "commonLabels" dict
  "podTemplate" dict
  "storage" (dict "labels" dict "annotations" dict)
  "service" (dict "type" "ClusterIP")
  "tls" (dict "extraHosts" list) }}
{{- $_ := merge .Values $added }}
{{- include "quorate.checkOverride" .Values.podTemplate }}
{{- range keys (pick .Values.commonLabels "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/managed-by") }}
{{- fail (printf "commonLabels can't have %s, because objects are found by it" .) }}
{{- end }}
{{- if and (not .Values.image.digest) (regexMatch "^v?0\\.[0-4]\\." .Values.image.tag) }}
{{- fail (printf "this chart can't run image.tag=%s: upgrade to the chart and the image of 0.5.0 first" .Values.image.tag) }}
{{- end }}
{{- with .Values.clients }}
{{- if and (not .rootPassword.secret) (or (eq .mode "password") (and (eq .mode "plaintext") .requireAuth)) }}
{{- fail "without client certificates, logins need clients.rootPassword.secret: the name of a Secret with the password of root" }}
{{- end }}
{{- end }}
{{- $forces := false }}
{{- range .Values.extraArgs }}{{ $forces = or $forces (hasPrefix "--force-new-cluster" .) }}{{ end }}
{{- range .Values.extraEnv }}{{ $forces = or $forces (eq .name "ETCD_FORCE_NEW_CLUSTER") }}{{ end }}
{{- if $forces }}
{{- fail "with --force-new-cluster on all members, any of them could drop the others: after a lost quorum, create a QuorateRecovery or run `kubectl quorate recover`. docs/runbook.md also has the steps without the controller" }}
{{- end }}
{{- $setsPriority := false }}
{{- range .Values.extraArgs }}{{ $setsPriority = or $setsPriority (hasPrefix "--leader-priority" .) }}{{ end }}
{{- range .Values.extraEnv }}{{ $setsPriority = or $setsPriority (eq .name "ETCD_LEADER_PRIORITY") }}{{ end }}
{{- if $setsPriority }}
{{- fail "set the members' priorities in leaderPriorities, as in [2, 2, 0], instead of extraArgs or extraEnv" }}
{{- end }}
{{- if and .Values.tls.issuerRef (ne .Values.tls.source "certManager") }}
{{- fail "tls.issuerRef needs tls.source=certManager" }}
{{- end }}
{{- if and .Values.tls.extraHosts (eq .Values.tls.source "secrets") }}
{{- fail "with tls.source=secrets, your own server certificate decides the host names: remove tls.extraHosts" }}
{{- end }}
{{- if and .Values.importFrom (eq .Values.bootstrap "restore") }}
{{- fail "with bootstrap=restore, name the old cluster in the QuorateRestore instead of importFrom" }}
{{- end }}
{{- /* A QuorateCluster refuses the same changes. Old and new members could not reach each other, or their clients. */}}
{{- range dig "spec" "template" "spec" "containers" list (include "quorate.live" . | fromJson) }}
{{- if eq .name "quorate" }}
{{- if regexMatch ":v?0\\.[0-4]\\.[^/]*$" .image }}
{{- fail (printf "the members run %s, and those of this chart would refuse them: upgrade to the chart and the image of 0.5.0 first" .image) }}
{{- end }}
{{- $flags := join " " .args }}
{{- $mode := contains "--listen-client-urls=http://" $flags | ternary "plaintext" (contains "--trusted-ca-file=/etc/quorate/server/" $flags | ternary "mutualTLS" "password") }}
{{- if ne $mode $.Values.clients.mode }}
{{- fail (printf "clients.mode is fixed at the installation: leave it at %s" $mode) }}
{{- end }}
{{- $peer := lookup "v1" "Secret" $.Release.Namespace (printf "%s-peer" (include "quorate.name" $)) | default dict }}
{{- $source := hasKey (dig "metadata" "annotations" dict $peer) "cert-manager.io/certificate-name" | ternary "certManager" "job" }}
{{- $wasOwn := not (dig "metadata" "annotations" "quorate.io/user-secrets" "" (include "quorate.live" $ | fromJson)) }}
{{- if and $peer $wasOwn (ne $.Values.tls.source "secrets") (ne $.Values.tls.source $source) }}
{{- fail (printf "tls.source is fixed at the installation: leave it at %s" $source) }}
{{- end }}
{{- end }}
{{- end }}
{{- /* The controller would retain their volumes. Without it, restarted pods would found an empty cluster. */}}
{{- $live := include "quorate.live" . | fromJson }}
{{- if and $live (not (dig "metadata" "annotations" "quorate.io/status" "" $live)) }}
{{- $deleted := list }}
{{- range until (int $live.spec.replicas) }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $live.metadata.name .) | default dict }}
{{- if dig "metadata" "deletionTimestamp" "" $claim }}{{ $deleted = append $deleted $claim.metadata.name }}{{ end }}
{{- end }}
{{- with $deleted }}
{{- fail (printf "the claims %s are being deleted, so a restart would lose their data: see 'A deleted claim' in docs/runbook.md" (join ", " .)) }}
{{- end }}
{{- end }}
