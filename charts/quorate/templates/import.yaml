{{- if and .Values.importFrom .Release.IsInstall }}
{{- $name := include "quorate.name" . }}
{{- $old := .Values.importOptions }}
{{- if not (kindIs "bool" $old.stopWrites) }}
{{- fail "with importFrom, set importOptions.stopWrites: true stops the old cluster's writes, and false is a rehearsal" }}
{{- end }}
# Copies the keys of another cluster before clients find this one: their Service is made after this Job.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-import
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install
    helm.sh/hook-weight: "1"
    # A Job that has failed stays, with its log.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 4
  template:
    metadata: {{- include "quorate.podMetadata" (list . "quorate-import") | nindent 6 }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      {{- with dig "spec" "serviceAccountName" "" .Values.podTemplate }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      {{- include "quorate.podBasics" . | nindent 6 }}
      containers:
        - name: import
          image: {{ include "quorate.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          securityContext: {{- include "quorate.containerSecurity" . | nindent 12 }}
          command: [/usr/local/bin/quoratectl]
          args:
            - import
            - {{ printf "--from=%s" .Values.importFrom | quote }}
            {{- with $old.user }}
            - {{ printf "--from-user=%s" . | quote }}
            {{- end }}
            {{- if $old.caSecret }}
            - --from-cacert=/etc/old-ca/ca.crt
            {{- end }}
            {{- if $old.certificateSecret }}
            - --from-cert=/etc/old-certificate/tls.crt
            - --from-key=/etc/old-certificate/tls.key
            {{- end }}
            - {{ ternary "--stop-writes" "--rehearsal" $old.stopWrites }}
            {{- if $old.partial }}
            - --partial
            {{- end }}
            # The members may need some minutes to start.
            - --dial-timeout=10m
            - --endpoints={{ include "quorate.endpoints" . }}
            {{- range include "quorate.clientFiles" . | fromJsonArray }}
            - --{{ first . }}=/etc/quorate/client/{{ last . }}
            {{- end }}
          {{- $login := include "quorate.rootLogin" (list . "ETCDCTL_") }}
          {{- if or $old.passwordSecret $login }}
          env:
            {{- with $old.passwordSecret }}
            - name: QUORATECTL_FROM_PASSWORD
              valueFrom:
                secretKeyRef: { name: {{ . | quote }}, key: {{ $old.passwordKey | quote }} }
            {{- end }}
            {{- with $login }}{{ trim . | nindent 12 }}{{ end }}
          {{- end }}
          {{- $resources := include "quorate.jobResources" . | fromYaml }}
          {{- $memory := dig "limits" "memory" "" $resources | toString }}
          {{- /* An import needs more than a small member does. */}}
          {{- if and (not .Values.jobResources) (regexMatch "^[0-9]+Mi?$" $memory) (lt (regexFind "^[0-9]+" $memory | int) 256) }}
          {{- $_ := set $resources.limits "memory" "256Mi" }}
          {{- end }}
          resources: {{- toYaml $resources | nindent 12 }}
          volumeMounts:
            - { name: snapshot, mountPath: /tmp }
            - { name: client, mountPath: /etc/quorate/client, readOnly: true }
            {{- if $old.caSecret }}
            - { name: old-ca, mountPath: /etc/old-ca, readOnly: true }
            {{- end }}
            {{- if $old.certificateSecret }}
            - { name: old-certificate, mountPath: /etc/old-certificate, readOnly: true }
            {{- end }}
      volumes:
        # For the old cluster's snapshot.
        - { name: snapshot, emptyDir: {} }
        {{- range $volume, $secret := dict "client" (include "quorate.secret" (list . "client")) "old-ca" $old.caSecret "old-certificate" $old.certificateSecret }}
        {{- if $secret }}
        - name: {{ $volume }}
          secret:
            secretName: {{ $secret | quote }}
            defaultMode: 288 # 0440, which some readers of YAML take for a decimal number.
        {{- end }}
        {{- end }}
{{- end }}
