{{/*
A Job that makes the Secrets, and renews certificates when they are due: (list $ ACCOUNT). Members read the changed files
without a restart.
*/}}
{{- define "quorate.certificatesJob" -}}
{{- $account := index . 1 -}}
{{- with index . 0 -}}
{{- $name := include "quorate.name" . -}}
backoffLimit: 4
# A sidecar of a service mesh may never end, and would block the next run.
activeDeadlineSeconds: 900
template:
  metadata: {{- include "quorate.podMetadata" (list . "quorate-certificates") | nindent 4 }}
  spec:
    restartPolicy: Never
    serviceAccountName: {{ $account }}
    automountServiceAccountToken: true
    {{- include "quorate.podBasics" . | nindent 4 }}
    containers:
      - name: certificates
        image: {{ include "quorate.image" . | quote }}
        imagePullPolicy: {{ .Values.image.pullPolicy }}
        securityContext: {{- include "quorate.containerSecurity" . | nindent 10 }}
        command: [/usr/local/bin/quoratectl]
        args:
          - pki
          - secrets
          - --secrets={{ $name }}
          - --kubernetes={{ $name }}.{{ .Release.Namespace }}
          - --cluster-domain={{ .Values.clusterDomain }}
          - --lifetime={{ .Values.tls.lifetime }}
          {{- range .Values.tls.extraHosts }}
          - {{ printf "--host=%s" . | quote }}
          {{- end }}
          - --endpoints={{ include "quorate.endpoints" . }}
          - --label=app.kubernetes.io/name=quorate
          - --label=app.kubernetes.io/instance={{ $name }}
          {{- range $key, $value := .Values.commonLabels }}
          - {{ printf "--label=%s=%s" $key $value | quote }}
          {{- end }}
        {{- if hasSuffix "-certificates" $account }}
        env:
          - { name: JOB_ROLE_BINDING, value: {{ $account }} }
          - name: JOB_NAME
            valueFrom: { fieldRef: { fieldPath: "metadata.labels['batch.kubernetes.io/job-name']" } }
          - name: JOB_UID
            valueFrom: { fieldRef: { fieldPath: "metadata.labels['batch.kubernetes.io/controller-uid']" } }
        {{- end }}
        resources: {{- include "quorate.jobResources" . | nindent 10 }}
{{- end -}}
{{- end -}}

{{/* The right to read and change the Secrets, as a rule of a Role. */}}
{{- define "quorate.certificatesRule" -}}
{{- $name := include "quorate.name" . -}}
apiGroups: [""]
resources: [secrets]
resourceNames: [{{ $name }}-ca, {{ $name }}-server, {{ $name }}-peer, {{ $name }}-client]
verbs: [get, update]
{{- end -}}

{{/* Binds the Role to the ServiceAccount of the same name: (list $ NAME) */}}
{{- define "quorate.certificatesBinding" -}}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ index . 1 }}
subjects:
  - kind: ServiceAccount
    name: {{ index . 1 }}
    namespace: {{ (index . 0).Release.Namespace | quote }}
{{- end -}}

{{/* The names in a certificate of the members: (list $ ROLE). The same as `quoratectl pki` gives them. */}}
{{- define "quorate.hosts" -}}
{{- $top := index . 0 -}}
{{- $name := include "quorate.name" $top -}}
{{- $services := eq (index . 1) "server" | ternary (list $name (printf "%s-client" $name)) (list $name) -}}
{{- range $service := $services }}
{{- range $rest := list "" (printf ".%s" $top.Release.Namespace) (printf ".%s.svc" $top.Release.Namespace) (printf ".%s.svc.%s" $top.Release.Namespace $top.Values.clusterDomain) }}
- {{ $service }}{{ $rest }}
{{- if eq $service $name }}
- "*.{{ $service }}{{ $rest }}"
{{- end }}
{{- end }}
{{- end }}
{{- if eq (index . 1) "server" }}
- localhost
{{- range $top.Values.tls.extraHosts }}
{{- if not (include "quorate.isAddress" .) }}
- {{ . | quote }}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "quorate.isAddress" -}}
{{- if regexMatch "^[0-9.]+$|:" . }}true{{ end -}}
{{- end -}}

{{/* cert-manager takes hours. */}}
{{- define "quorate.hours" -}}
{{- $number := regexFind "^[0-9]+" . | int -}}
{{- if hasSuffix "y" . }}{{ mul $number 8760 }}{{ else if hasSuffix "d" . }}{{ mul $number 24 }}{{ else }}{{ $number }}{{ end }}h
{{- end -}}
