{{- if eq .Values.tls.source "certManager" }}
{{- $name := include "quorate.name" . }}
{{- $labels := include "quorate.labels" . }}
{{- if not .Values.tls.issuerRef }}
# A CA for this cluster alone: its certificates open every key.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-self-signed
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- $labels | nindent 4 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-ca
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- $labels | nindent 4 }}
spec:
  isCA: true
  commonName: {{ $name }}-ca
  secretName: {{ $name }}-ca
  secretTemplate:
    labels: {{- include "quorate.secretLabels" . | nindent 6 }}
    annotations: {{- include "quorate.keepAnnotations" . | nindent 6 }}
  duration: 87600h
  # A CA with another key would not vouch for the certificates in use.
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Never }
  issuerRef: { name: {{ $name }}-self-signed, kind: Issuer }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-ca
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- $labels | nindent 4 }}
spec:
  ca:
    secretName: {{ $name }}-ca
---
{{- end }}
# For applications. cert-manager adds ca.crt, tls.crt and tls.key, and keeps this entry.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-client
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- $labels | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
data:
  endpoints: {{ include "quorate.endpoints" . | b64enc }}
{{- range $role := list "server" "peer" "client" }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-{{ $role }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- $labels | nindent 4 }}
spec:
  secretName: {{ $name }}-{{ $role }}
  secretTemplate:
    labels: {{- include "quorate.secretLabels" $ | nindent 6 }}
    annotations: {{- include "quorate.keepAnnotations" $ | nindent 6 }}
  duration: {{ include "quorate.hours" $.Values.tls.lifetime }}
  privateKey: { algorithm: ECDSA, size: 256 }
  issuerRef: {{ merge (dict) ($.Values.tls.issuerRef | default dict) (dict "name" (printf "%s-ca" $name) "kind" "Issuer") | toJson }}
  {{- if eq $role "client" }}
  # The user of etcd that may do everything.
  commonName: root
  usages: [client auth]
  {{- else }}
  commonName: {{ eq $role "peer" | ternary $.Values.tls.peerCommonName (printf "%s-server" $name) | quote }}
  # Members also connect to each other with it.
  usages: [server auth, client auth]
  dnsNames: {{- include "quorate.hosts" (list $ $role) | trim | nindent 4 }}
  {{- if eq $role "server" }}
  ipAddresses: ["127.0.0.1", "::1"{{ range $.Values.tls.extraHosts }}{{ if include "quorate.isAddress" . }}, {{ . | quote }}{{ end }}{{ end }}]
  {{- end }}
  {{- end }}
{{- end }}
{{- end }}
