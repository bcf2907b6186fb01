{{- /*
Argo CD would prune the claims once their StatefulSet is gone, and the claim template of an existing StatefulSet can't change.
So a Job annotates the claims wherever the chart is rendered as Argo CD does it: without a cluster. It is no hook, because with
a hook of its own Argo CD ignores those of Helm.
*/}}
{{- $isOffline := empty (lookup "apps/v1" "StatefulSet" .Release.Namespace "") }}
{{- if and $isOffline (gt (int .Values.replicaCount) 0) }}
{{- $name := include "quorate.name" . }}
{{- $account := printf "%s-volumes" $name }}
{{- $claims := list }}
{{- /* Also those that `kubectl scale` has added, or a scale-down has left. */}}
{{- range until (int (max .Values.replicaCount 9)) }}{{ $claims = append $claims (printf "data-%s-%d" $name .) }}{{ end }}
{{- $spec := include "quorate.volumesJob" (list . $account $claims) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $account }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $account }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames: {{ toJson $claims }}
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $account }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
{{ include "quorate.certificatesBinding" (list . $account) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A Job can't change, so another specification needs another name. It stays, or Argo CD would report it missing. */}}
  name: {{ $account }}-{{ sha256sum $spec | trunc 8 }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  # Each sync runs it again, also after Kustomize has changed its image.
  annotations:
    argocd.argoproj.io/sync-options: Force=true,Replace=true
    kustomize.toolkit.fluxcd.io/force: enabled
spec: {{- $spec | nindent 2 }}
{{- end }}

{{- /* (list $ ACCOUNT CLAIMS) */}}
{{- define "quorate.volumesJob" -}}
{{- $account := index . 1 -}}
{{- $claims := index . 2 -}}
{{- with index . 0 -}}
template:
  metadata: {{- include "quorate.podMetadata" (list . "quorate-volumes") | nindent 4 }}
  spec:
    restartPolicy: OnFailure
    serviceAccountName: {{ $account }}
    automountServiceAccountToken: true
    {{- include "quorate.podBasics" . | nindent 4 }}
    containers:
      - name: volumes
        image: {{ include "quorate.image" . | quote }}
        imagePullPolicy: {{ .Values.image.pullPolicy }}
        securityContext: {{- include "quorate.containerSecurity" . | nindent 10 }}
        command: [/usr/local/bin/quoratectl]
        args:
          - job
          {{- range $claims }}
          - --keep-claim={{ . }}
          {{- end }}
        resources: {{- include "quorate.jobResources" . | nindent 10 }}
{{- end -}}
{{- end -}}
