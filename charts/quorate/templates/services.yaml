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
    - { name: etcd-client-ssl, port: 2379, targetPort: 2379 }
    - { name: etcd-server-ssl, port: 2380, targetPort: 2380 }
---
# For clients that know one address only.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.name" . }}-client
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  {{- if and .Values.importFrom .Release.IsInstall }}
  annotations:
    # Made when the import has ended. The next upgrade takes it over by the other two annotations.
    helm.sh/hook: post-install
    helm.sh/hook-weight: "2"
    meta.helm.sh/release-name: {{ .Release.Name }}
    meta.helm.sh/release-namespace: {{ .Release.Namespace }}
  {{- end }}
spec:
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - { name: etcd-client-ssl, port: 2379, targetPort: 2379 }
