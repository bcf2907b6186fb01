{{- if not .Values.watchNamespaces }}
# Lets users who may edit or view a namespace do the same with its clusters.
{{- $permissions := dict
  "view" (list "get" "list" "watch")
  "edit" (list "create" "delete" "deletecollection" "patch" "update") }}
{{- range $role, $verbs := $permissions }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "operator.clusterName" $ }}-{{ $role }}
  labels:
    {{- include "operator.labels" $ | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-{{ $role }}: "true"
    {{- if eq $role "edit" }}
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
    {{- end }}
rules:
  - apiGroups: [quorate.io]
    resources: [quorateclusters, quorateclusters/scale, quoratebackups, quoraterestores, quoraterecoveries, quorateusers]
    verbs: {{- toYaml $verbs | nindent 6 }}
{{- end }}
{{- end }}
