{{/* The name of the StatefulSet and of its headless service. Pod names and host names derive from it. */}}
{{- define "quorate.name" -}}
{{- if not (hasKey .Values "_name") -}}
{{- /* Kept, because finding it may take requests to Kubernetes. */ -}}
{{- $_ := set .Values "_name" (.Values.fullnameOverride | default (include "quorate.defaultName" .)) -}}
{{- end -}}
{{- $name := .Values._name -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,43}[a-z0-9])?$" $name) -}}
{{- fail (printf "the members' host names can't begin with %q: choose a release name, or a fullnameOverride, of up to 45 lowercase letters, digits and '-' that begins with a letter" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/*
A subchart adds its own name or alias, because the parent's objects may have the release's name. A subchart that was
installed under the bare release name keeps it, also if only its volumes are left.
*/}}
{{- define "quorate.defaultName" -}}
{{- $name := .Release.Name -}}
{{- if contains "/charts/" .Template.BasePath -}}
{{- $old := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | default (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name)) | default dict -}}
{{- $own := printf "%s-%s" $name (lower .Chart.Name | replace "_" "-") -}}
{{- $isOurs := eq (dig "metadata" "labels" "app.kubernetes.io/name" "" $old) "quorate" -}}
{{- $isOfSibling := ne (dig "metadata" "annotations" "quorate.io/chart" .Chart.Name $old) .Chart.Name -}}
{{- if or (not $isOurs) $isOfSibling (lookup "apps/v1" "StatefulSet" .Release.Namespace $own) -}}
{{- $name = $own -}}
{{- end -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* These labels never change, because a StatefulSet can't change its selector. */}}
{{- define "quorate.selector" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ include "quorate.name" . }}
{{- end -}}

{{- define "quorate.labels" -}}
{{ include "quorate.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* For the Secrets of cert-manager, which are no part of the release. */}}
{{- define "quorate.secretLabels" -}}
{{ include "quorate.overridden" (list (include "quorate.selector" .) .Values.commonLabels) }}
{{- end -}}

{{- define "quorate.image" -}}
{{- $repository := .Values.image.repository -}}
{{- with dig "imageRegistry" "" (.Values.global | default dict) -}}
{{- $repository = printf "%s/%s" (trimSuffix "/" .) (regexReplaceAll "^([^/]*[.:][^/]*|localhost)/" $repository "") -}}
{{- end -}}
{{- with .Values.image -}}
{{- if .digest }}{{ $repository }}@{{ .digest }}{{ else }}{{ $repository }}:{{ .tag | default $.Chart.AppVersion }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* The fields that all pods of the chart share. */}}
{{- define "quorate.podBasics" -}}
{{- $shared := pick (.Values.podTemplate.spec | default dict) "securityContext" "imagePullSecrets" "nodeSelector" "tolerations" "runtimeClassName" "schedulerName" "hostUsers" "hostAliases" "dnsPolicy" "dnsConfig" -}}
{{- include "quorate.overridden" (list (include "quorate.podDefaults" .) $shared) -}}
{{- end -}}

{{- define "quorate.podDefaults" -}}
enableServiceLinks: false
securityContext: {{- include "quorate.podSecurity" . | nindent 2 }}
{{- $secrets := .Values.imagePullSecrets -}}
{{- range dig "imagePullSecrets" list (.Values.global | default dict) | default list -}}
{{- $secrets = append $secrets (kindIs "string" . | ternary (dict "name" .) .) -}}
{{- end -}}
{{- with $secrets }}
imagePullSecrets: {{- uniq . | toYaml | nindent 2 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The metadata of a pod: (list $ NAME_LABEL). Only members have the label `quorate`, which the Services select. */}}
{{- define "quorate.podMetadata" -}}
{{- $top := index . 0 -}}
{{- $own := dict "app.kubernetes.io/name" (index . 1) "app.kubernetes.io/instance" (include "quorate.name" $top) -}}
{{- $override := $top.Values.podTemplate.metadata | default dict -}}
{{- $labels := dict -}}
{{- range list $top.Values.commonLabels $top.Values.podLabels $override.labels $own }}{{ include "quorate.merge" (list $labels .) }}{{ end -}}
{{- $annotations := dict -}}
{{- range list $top.Values.podAnnotations $override.annotations }}{{ include "quorate.merge" (list $annotations .) }}{{ end -}}
labels: {{- toYaml $labels | nindent 2 }}
{{- with $annotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "quorate.scheme" -}}
{{ eq .Values.clients.mode "plaintext" | ternary "http" "https" }}
{{- end -}}

{{/* The name says whether the port has TLS, because the SRV records follow from it. */}}
{{- define "quorate.clientPort" -}}
{{ eq .Values.clients.mode "plaintext" | ternary "etcd-client" "etcd-client-ssl" }}
{{- end -}}

{{/* The variables with which quoratectl logs in as root: (list $ PREFIX) */}}
{{- define "quorate.rootLogin" -}}
{{- $clients := (index . 0).Values.clients -}}
{{- $prefix := index . 1 -}}
{{- if and $clients.rootPassword.secret (ne $clients.mode "mutualTLS") }}
- { name: {{ $prefix }}USER, value: root }
- name: {{ $prefix }}PASSWORD
  valueFrom:
    secretKeyRef: { name: {{ $clients.rootPassword.secret | quote }}, key: {{ $clients.rootPassword.key | quote }} }
{{- end }}
{{- end -}}

{{/* The flags of quoratectl that name files of the client Secret, as JSON. */}}
{{- define "quorate.clientFiles" -}}
{{- $all := list (list "cacert" "ca.crt") (list "cert" "tls.crt") (list "key" "tls.key") -}}
{{- slice $all 0 (get (dict "mutualTLS" 3 "password" 1 "plaintext" 0) .Values.clients.mode) | toJson -}}
{{- end -}}

{{- define "quorate.domain" -}}
{{ include "quorate.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* The URLs of the first members in the form of --initial-cluster: (list $ NUMBER) */}}
{{- define "quorate.peers" -}}
{{- $top := index . 0 -}}
{{- $name := include "quorate.name" $top -}}
{{- $peers := list -}}
{{- range until (int (index . 1)) -}}
{{- $peers = append $peers (printf "%s-%d=https://%s-%d.%s:2380" $name . $name . (include "quorate.domain" $top)) -}}
{{- end -}}
{{- join "," $peers -}}
{{- end -}}

{{/* For clients in the cluster: each member, because after the loss of one a client finds the others at once. */}}
{{- define "quorate.endpoints" -}}
{{- $members := int (include "quorate.replicas" .) | default (int (include "quorate.founders" .)) -}}
{{- $endpoints := list -}}
{{- range until $members -}}
{{- $endpoints = append $endpoints (printf "%s://%s-%d.%s:2379" (include "quorate.scheme" $) (include "quorate.name" $) . (include "quorate.domain" $)) -}}
{{- end -}}
{{- join "," $endpoints -}}
{{- end -}}

{{/* The Secret for a role: (list $ ROLE) */}}
{{- define "quorate.secret" -}}
{{- $top := index . 0 -}}{{- $role := index . 1 -}}
{{- if eq $top.Values.tls.source "secrets" -}}
{{- required (printf "tls.source=secrets needs tls.secrets.%s: the name of a Secret with tls.crt, tls.key and ca.crt" $role) (index $top.Values.tls.secrets $role) -}}
{{- else -}}
{{ include "quorate.name" $top }}-{{ $role }}
{{- end -}}
{{- end -}}

{{- define "quorate.podSecurity" -}}
runAsNonRoot: true
{{- range $key, $id := omit .Values.podSecurityContext "platformIds" "seLinuxOptions" }}
{{- if not (or (kindIs "invalid" $id) $.Values.podSecurityContext.platformIds) }}
{{ $key }}: {{ int64 $id }}
{{- end }}
{{- end }}
{{- if .Values.podSecurityContext.seLinuxOptions }}
seLinuxOptions: {{- toYaml .Values.podSecurityContext.seLinuxOptions | nindent 2 }}
{{- else if not (or .Values.podSecurityContext.platformIds (.Capabilities.APIVersions.Has "security.openshift.io/v1")) }}
{{- /* A pod without a level gets a random one, so the Job of a restore would relabel a member's volume and lock it out. */}}
{{- $hash := .Release.Namespace | sha256sum | trunc 6 | printf "0x%s" | int64 }}
seLinuxOptions:
  level: {{ printf "s0:c%d,c%d" (mod $hash 512) (add 512 (mod (div $hash 512) 512)) | quote }}
{{- end }}
fsGroupChangePolicy: OnRootMismatch
seccompProfile:
  type: RuntimeDefault
{{- end -}}

{{/* A ResourceQuota or LimitRange that admits the members admits these too. */}}
{{- define "quorate.jobResources" -}}
{{- .Values.jobResources | default (omit (.Values.resources | default dict) "claims") | toYaml -}}
{{- end -}}

{{/* Argo CD takes an object without an owner for its own if the instance label names an Application, and would prune it. */}}
{{- define "quorate.keepAnnotations" -}}
argocd.argoproj.io/compare-options: IgnoreExtraneous
argocd.argoproj.io/sync-options: Prune=false,Delete=false
{{- end -}}

{{- define "quorate.containerSecurity" -}}
{{- $override := dict -}}
{{- range dig "spec" "containers" list .Values.podTemplate -}}
{{- if eq (.name | default "") "quorate" }}{{ $override = .securityContext }}{{ end -}}
{{- end -}}
{{- include "quorate.overridden" (list (include "quorate.containerDefaults" .) $override) -}}
{{- end -}}

{{- define "quorate.containerDefaults" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
{{- end -}}
