# The first members. A member reads this list only while it has no data, so a change restarts nothing.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorate.name" . }}-founders
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
data:
  ETCD_INITIAL_CLUSTER: {{ include "quorate.peers" (list . (include "quorate.founders" .)) | quote }}
  {{- if eq .Values.bootstrap "restore" }}
  # No cluster has this id, so pods without data wait until the controller has bound them to the restored one.
  ETCD_EXPECT_CLUSTER_ID: ffffffffffffffff
  {{- end }}
