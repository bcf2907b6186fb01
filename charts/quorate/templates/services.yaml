# For the members. It also has the SRV records that etcd's clients and members look for.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.name" . }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Members must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - { name: {{ include "quorate.clientPort" . }}, port: 2379, targetPort: 2379 }
    - { name: etcd-server-ssl, port: 2380, targetPort: 2380 }
---
# For clients that know one address only.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.name" . }}-client
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  {{- $notes := deepCopy (.Values.service.annotations | default dict) }}
  {{- if include "quorate.keepsService" . }}
  {{- $_ := set $notes "helm.sh/resource-policy" "keep" }}
  {{- end }}
  {{- if and .Values.importFrom .Release.IsInstall }}
  {{- /* Made when the import has ended. The next upgrade takes it over by the last two annotations. */}}
  {{- $_ := merge $notes (dict "helm.sh/hook" "post-install" "helm.sh/hook-weight" "2"
    "meta.helm.sh/release-name" .Release.Name "meta.helm.sh/release-namespace" .Release.Namespace) }}
  {{- end }}
  {{- with $notes }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - { name: {{ include "quorate.clientPort" . }}, port: 2379, targetPort: 2379 }
