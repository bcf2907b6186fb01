{{- $name := include "quorate.name" . }}
{{- $args := include "quorate.args" . | fromYamlArray }}
{{- $taken := concat $args (list "--initial-cluster" "--expect-cluster-id" "--config-file" "--restored-cluster-id" "--superseded-lineages") }}
{{- $given := list }}
{{- range .Values.extraArgs }}{{ $given = append $given (regexFind "^--[^=]+" .) }}{{ end }}
{{- $variables := list }}
{{- range .Values.extraEnv }}
{{- if hasPrefix "ETCD_" .name }}{{ $variables = append $variables (trimPrefix "ETCD_" .name | lower | replace "_" "-" | printf "--%s") }}{{ end }}
{{- end }}
{{- /* A member does not start if a flag and a variable set the same thing. */}}
{{- range concat $args .Values.extraArgs }}
{{- $flag := regexFind "^--[^=]+" . }}
{{- if has $flag $variables }}
{{- fail (printf "extraEnv can't have ETCD_%s, because the members get %s" (trimPrefix "--" $flag | upper | replace "-" "_") $flag) }}
{{- end }}
{{- end }}
{{- $given = concat $given $variables }}
{{- /* The default quota is 2Gi. A member that takes a peer's copy needs room for a second store. */}}
{{- $half := div (include "quorate.bytes" .Values.storage.size | int64) 2 }}
{{- /* The data of a release that runs without this default may not fit it. */}}
{{- $liveSet := include "quorate.live" . | fromJson }}
{{- $fitsQuota := or (empty $liveSet) (dig "spec" "template" dict $liveSet | toJson | contains "--quota-backend-bytes") }}
{{- if and $fitsQuota (lt $half 2147483648) (not (has "--quota-backend-bytes" $given)) }}
{{- $args = append $args (printf "--quota-backend-bytes=%d" $half) }}
{{- end }}
{{- /* Service meshes and source NAT change the address that a peer connects from, and the peer port accepts only one common name anyway. */}}
{{- range list "--auto-disarm-nospace" "--peer-skip-client-san-verification" }}
{{- if not (has . $given) }}{{ $args = append $args . }}{{ end }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  # The controller reads them.
  annotations:
    quorate.io/founders: {{ include "quorate.founders" . | quote }}
    {{- if ne (include "quorate.requestedFounders" .) (include "quorate.founders" .) }}
    quorate.io/requested-founders: {{ include "quorate.requestedFounders" . | quote }}
    {{- end }}
    {{- if eq .Values.tls.source "secrets" }}
    quorate.io/user-secrets: "true"
    {{- end }}
    quorate.io/client-secret: {{ include "quorate.secret" (list . "client") | quote }}
    {{- if eq .Values.bootstrap "restore" }}
    quorate.io/bootstrap: Restore
    {{- end }}
    quorate.io/volume-bytes: {{ include "quorate.bytes" .Values.storage.size | quote }}
    quorate.io/chart: {{ .Chart.Name | quote }}
    quorate.io/replica-count: {{ .Values.replicaCount | quote }}
    quorate.io/release-revision: {{ .Release.Revision | quote }}
spec:
  replicas: {{ include "quorate.replicas" . }}
  serviceName: {{ $name }}
  # Members need each other to start.
  podManagementPolicy: Parallel
  {{- with include "quorate.updateStrategy" . }}
  updateStrategy: {{- . | nindent 4 }}
  {{- end }}
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  template:
    metadata: {{- include "quorate.podMetadata" (list . "quorate") | nindent 6 }}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: {{ add .Values.stopWaitSeconds 20 }}
      {{- include "quorate.podBasics" . | nindent 6 }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      affinity: {{- include "quorate.affinity" . | nindent 8 }}
      topologySpreadConstraints: {{- include "quorate.spreadConstraints" . | nindent 8 }}
      containers:
        - name: quorate
          image: {{ include "quorate.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          securityContext: {{- include "quorate.containerSecurity" . | nindent 12 }}
          args: {{- toYaml $args | nindent 12 }}
            {{- range .Values.extraArgs }}
            {{- $flag := regexFind "^--[^=]+" . }}
            {{- range $taken }}
            {{- if eq $flag (regexFind "^--[^=]+" .) }}
            {{- fail (printf "extraArgs can't have %s, because the chart sets it" $flag) }}
            {{- end }}
            {{- end }}
            - {{ . | quote }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # So that `kubectl exec` needs no flags.
            - name: QUORATECTL_DEFAULT_ENDPOINTS
              value: {{ include "quorate.scheme" . }}://$(POD_NAME).{{ include "quorate.domain" . }}:2379
            {{- range include "quorate.clientFiles" . | fromJsonArray }}
            - { name: QUORATECTL_DEFAULT_{{ first . | upper }}, value: /etc/quorate/client/{{ last . }} }
            {{- end }}
            {{- with include "quorate.rootLogin" (list . "QUORATECTL_DEFAULT_") }}{{ trim . | nindent 12 }}
            - { name: QUORATECTL_DEFAULT_PASSWORD_FILE, value: /etc/quorate/root/password }
            {{- end }}
            {{- if .Values.leaderPriorities }}
            - { name: ETCD_LEADER_PRIORITY, value: {{ include "quorate.leaderPriorities" . | quote }} }
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          # They tell a member which cluster it belongs to.
          envFrom:
            - configMapRef: { name: {{ $name }}-founders }
            # Its variables count more. The controller makes it before the cluster outgrows its founders. From then on, a
            # member that has lost its volume founds no second cluster: ETCD_EXPECT_CLUSTER_ID is the id of the cluster,
            # and ETCD_INITIAL_CLUSTER lists all pods that the member may ask.
            - configMapRef: { name: {{ $name }}-cluster, optional: true }
          ports:
            - { name: {{ include "quorate.clientPort" . }}, containerPort: 2379 }
            - { name: etcd-server-ssl, containerPort: 2380 }
            - { name: metrics, containerPort: 2381 }
          # A member that waits for the others, or for its quorum, is alive: a restart would not help.
          livenessProbe:
            httpGet: { path: /livez, port: metrics, scheme: HTTPS }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # With a linearizable read, so that a member that is cut off from its quorum gets no clients.
          readinessProbe:
            httpGet: { path: /readyz, port: metrics, scheme: HTTPS }
            periodSeconds: 2
            timeoutSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            - { name: server, mountPath: /etc/quorate/server, readOnly: true }
            - { name: peer, mountPath: /etc/quorate/peer, readOnly: true }
            - { name: client, mountPath: /etc/quorate/client, readOnly: true }
            {{- if .Values.clients.rootPassword.secret }}
            - { name: root-password, mountPath: /etc/quorate/root, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- range $role := list "server" "peer" "client" }}
        - name: {{ $role }}
          secret:
            secretName: {{ include "quorate.secret" (list $ $role) | quote }}
            defaultMode: 288 # 0440, which some readers of YAML take for a decimal number.
        {{- end }}
        {{- with .Values.clients.rootPassword.secret }}
        - name: root-password
          secret:
            secretName: {{ . | quote }}
            items: [{ key: {{ $.Values.clients.rootPassword.key | quote }}, path: password }]
            defaultMode: 288
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels: {{- include "quorate.selector" . | nindent 10 }}
      spec: {{- include "quorate.claim" . | nindent 8 }}
