{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "quorate.name" . }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "quorate.selector" . | nindent 14 }}
      ports:
        - { port: 2379 }
        - { port: 2380 }
    - from:
        - namespaceSelector:
            {{- with .Values.networkPolicy.controllerNamespace }}
            matchLabels: { kubernetes.io/metadata.name: {{ . | quote }} }
            {{- else }} {}
            {{- end }}
          podSelector:
            matchLabels: { app.kubernetes.io/name: quorate-operator }
        # Backups, restores and imports.
        - podSelector:
            matchLabels: { app.kubernetes.io/instance: {{ include "quorate.name" . | quote }} }
            matchExpressions: [{ key: app.kubernetes.io/name, operator: In, values: [quorate-job, quorate-import] }]
        {{- with .Values.networkPolicy.clients }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - { port: 2379 }
    # Prometheus, the probes of the kubelet, and the controller. They read no keys.
    - ports:
        - { port: 2381 }
{{- end }}
