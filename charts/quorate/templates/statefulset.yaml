{{- include "quorate.checkStorage" . }}
{{- $name := include "quorate.name" . }}
{{- $args := include "quorate.args" . | fromYamlArray }}
{{- $taken := concat $args (list "--initial-cluster" "--expect-cluster-id" "--config-file") }}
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
    metadata:
      labels:
        {{- include "quorate.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add .Values.stopWaitSeconds 20 }}
      securityContext: {{- include "quorate.podSecurity" . | nindent 8 }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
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
          # Only members without data read these.
          envFrom:
            - configMapRef: { name: {{ $name }}-founders }
            # Its variables count more. The controller makes it before the cluster outgrows its founders. From then on, a
            # member that has lost its volume founds no second cluster: ETCD_EXPECT_CLUSTER_ID is the id of the cluster,
            # and ETCD_INITIAL_CLUSTER lists all pods that the member may ask.
            - configMapRef: { name: {{ $name }}-cluster, optional: true }
          ports:
            - { name: etcd-client-ssl, containerPort: 2379 }
            - { name: etcd-server-ssl, containerPort: 2380 }
            - { name: metrics, containerPort: 2381 }
          # A member that waits for the others, or for its quorum, is alive: a restart would not help.
          livenessProbe:
            httpGet: { path: /livez, port: metrics, scheme: HTTPS }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Without the linearizable read, because a lost quorum is not the fault of this member.
          readinessProbe:
            httpGet: { path: "/readyz?exclude=linearizable_read", port: metrics, scheme: HTTPS }
            periodSeconds: 2
            timeoutSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            - { name: server, mountPath: /etc/quorate/server, readOnly: true }
            - { name: peer, mountPath: /etc/quorate/peer, readOnly: true }
      volumes:
        {{- range $role := list "server" "peer" }}
        - name: {{ $role }}
          secret:
            secretName: {{ include "quorate.secret" (list $ $role) | quote }}
            defaultMode: 288 # 0440, which some readers of YAML take for a decimal number.
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels: {{- include "quorate.selector" . | nindent 10 }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size | quote }}
