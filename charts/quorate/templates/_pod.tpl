{{/* The members' pod template before podTemplate changes it: (list $ FLAGS RESERVED_FLAGS) */}}
{{- define "quorate.memberPod" -}}
{{- $args := index . 1 -}}
{{- $taken := index . 2 -}}
{{- $top := index . 0 -}}
{{- with $top -}}
{{- $name := include "quorate.name" . -}}
metadata: {{- include "quorate.podMetadata" (list . "quorate") | nindent 2 }}
spec:
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: {{ add .Values.stopWaitSeconds 20 }}
  {{- include "quorate.podBasics" . | nindent 2 }}
  {{- with .Values.priorityClassName }}
  priorityClassName: {{ . | quote }}
  {{- end }}
  affinity: {{- include "quorate.affinity" . | nindent 4 }}
  topologySpreadConstraints: {{- include "quorate.spreadConstraints" . | nindent 4 }}
  containers:
    - name: quorate
      image: {{ include "quorate.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      securityContext: {{- include "quorate.containerSecurity" . | nindent 8 }}
      args: {{- toYaml $args | nindent 8 }}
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
        {{- with include "quorate.rootLogin" (list . "QUORATECTL_DEFAULT_") }}{{ trim . | nindent 8 }}
        - { name: QUORATECTL_DEFAULT_PASSWORD_FILE, value: /etc/quorate/root/password }
        {{- end }}
        {{- if .Values.leaderPriorities }}
        - { name: ETCD_LEADER_PRIORITY, value: {{ include "quorate.leaderPriorities" . | quote }} }
        {{- end }}
        {{- with .Values.extraEnv }}
        {{- toYaml . | nindent 8 }}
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
      resources: {{- toYaml .Values.resources | nindent 8 }}
      volumeMounts:
        - { name: data, mountPath: /var/lib/quorate }
        - { name: server, mountPath: /etc/quorate/server, readOnly: true }
        - { name: peer, mountPath: /etc/quorate/peer, readOnly: true }
        - { name: client, mountPath: /etc/quorate/client, readOnly: true }
        {{- if .Values.clients.rootPassword.secret }}
        - { name: root-password, mountPath: /etc/quorate/root, readOnly: true }
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    {{- range $role := list "server" "peer" "client" }}
    - name: {{ $role }}
      secret:
        secretName: {{ include "quorate.secret" (list $top $role) | quote }}
        defaultMode: 288 # 0440, which some readers of YAML take for a decimal number.
    {{- end }}
    {{- with .Values.clients.rootPassword.secret }}
    - name: root-password
      secret:
        secretName: {{ . | quote }}
        items: [{ key: {{ $top.Values.clients.rootPassword.key | quote }}, path: password }]
        defaultMode: 288
    {{- end }}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end -}}
{{- end -}}
