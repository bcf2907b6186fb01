{{/*
The command line of a member as a list. It is the same for all members and for their whole lives: a first start, a restart,
a new volume, a member that is added later.
*/}}
{{- define "quorate.args" -}}
{{- $domain := include "quorate.domain" . -}}
{{- $any := ternary "[::]" "0.0.0.0" .Values.ipv6 -}}
- --name=$(POD_NAME)
- --data-dir=/var/lib/quorate
- --listen-client-urls={{ include "quorate.scheme" . }}://{{ $any }}:2379
- --advertise-client-urls={{ include "quorate.scheme" . }}://$(POD_NAME).{{ $domain }}:2379
- --listen-peer-urls=https://{{ $any }}:2380
- --initial-advertise-peer-urls=https://$(POD_NAME).{{ $domain }}:2380
- --listen-metrics-urls=https://{{ $any }}:2381
- --metrics-client-cert-auth=false
- --initial-cluster-state=auto
- --initial-cluster-token={{ .Release.Namespace }}/{{ include "quorate.name" . }}
{{- if ne .Values.clients.mode "plaintext" }}
- --require-tls
{{- end }}
- --cert-file=/etc/quorate/server/tls.crt
- --key-file=/etc/quorate/server/tls.key
{{- if eq .Values.clients.mode "mutualTLS" }}
- --trusted-ca-file=/etc/quorate/server/ca.crt
- --client-cert-auth
{{- end }}
- --peer-cert-file=/etc/quorate/peer/tls.crt
- --peer-key-file=/etc/quorate/peer/tls.key
- --peer-trusted-ca-file=/etc/quorate/peer/ca.crt
- --peer-client-cert-auth
- {{ printf "--peer-cert-allowed-cn=%s" .Values.tls.peerCommonName | quote }}
- --stop-wait={{ .Values.stopWaitSeconds }}s
{{- if or .Values.clients.requireAuth .Values.clients.rootPassword.secret }}
- --require-auth
{{- end }}
{{- if .Values.clients.rootPassword.secret }}
- --root-password-file=/etc/quorate/root/password
{{- end }}
{{- end -}}

{{/* The value of --leader-priority, from which each member takes its own entry. The controller reads it too. */}}
{{- define "quorate.leaderPriorities" -}}
{{- $entries := list -}}
{{- range $ordinal, $priority := .Values.leaderPriorities -}}
{{- $entries = append $entries (printf "%s-%d=%d" (include "quorate.name" $) $ordinal (int $priority)) -}}
{{- end -}}
{{- join "," $entries -}}
{{- end -}}
