{{- /* The environment of the server: the variables of the chart that `env` does not replace, then `env`. */ -}}
{{- define "codeq.env" -}}
{{- $given := .Values.env | default dict -}}
- name: POD
  valueFrom: { fieldRef: { fieldPath: metadata.name } }
{{- range $name, $value := include "codeq.settings" . | fromYaml }}
{{- if not (hasKey $given $name) }}
{{ include "codeq.variable" (dict "name" $name "value" $value) }}
{{- end }}
{{- end }}
{{- range $name, $value := $given }}
{{- if not (kindIs "invalid" $value) }}
{{ include "codeq.variable" (dict "name" $name "value" $value) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "codeq.variable" -}}
- name: {{ quote .name }}
{{- if kindIs "map" .value }}
  valueFrom: {{ toJson .value.valueFrom }}
{{- else if kindIs "string" .value }}
  value: {{ quote .value }}
{{- else }}
  {{- /* Helm reads numbers as floats, and `quote` alone would write 5000000 as 5e+06. */}}
  value: {{ toJson .value | quote }}
{{- end }}
{{- end }}

{{- /* The variables that follow from the values. */ -}}
{{- define "codeq.settings" -}}
{{- $peers := printf "%s.%s.svc" (include "codeq.peers" .) .Release.Namespace -}}
CODEQ_NODE_ID: $(POD)
CODEQ_RAFT_ADDR: ":7000"
CODEQ_RAFT_ADVERTISE: $(POD).{{ $peers }}:7000
CODEQ_HTTP_ADDR: 0.0.0.0:8080
CODEQ_HTTP_ADVERTISE: $(POD).{{ $peers }}:8080
CODEQ_BOOTSTRAP_EXPECT:
  valueFrom: { configMapKeyRef: { name: {{ include "codeq.name" . }}-state, key: founders } }
CODEQ_JOIN: {{ $peers }}:7000
CODEQ_SHARDS: {{ .Values.shards }}
# Wait until every kube-proxy and ingress has removed the stopping pod from its endpoints.
CODEQ_DRAIN_DELAY: 5s
CODEQ_AUTH_MODE: configured
CODEQ_INSECURE: false
{{- if include "codeq.httpSecret" . }}
CODEQ_HTTP_CERT: /etc/codeq/http-tls/tls.crt
CODEQ_HTTP_KEY: /etc/codeq/http-tls/tls.key
{{- end }}
{{- if ((.Values.tls).http).clientCaSecretName }}
CODEQ_HTTP_CLIENT_CA: /etc/codeq/client-ca/ca.crt
{{- end }}
{{- if include "codeq.peerSecret" . }}
{{- $stem := ternary "$(POD)" "tls" (.Values.tls.peers.perPod | default false) }}
CODEQ_PEER_CERT: /etc/codeq/peer-tls/{{ $stem }}.crt
CODEQ_PEER_KEY: /etc/codeq/peer-tls/{{ $stem }}.key
CODEQ_PEER_CA: /etc/codeq/peer-tls/ca.crt
{{- end }}
{{- if .Values.tokensSecretName }}
CODEQ_TOKENS_FILE: /etc/codeq/tokens/tokens
{{- end }}
{{- if (.Values.backup).volume }}
CODEQ_BACKUP_DIR: /var/backups/codeq
{{- with .Values.backup.interval }}
CODEQ_BACKUP_INTERVAL: {{ quote . }}
{{- end }}
{{- with .Values.backup.keep }}
CODEQ_BACKUP_KEEP: {{ . }}
{{- end }}
{{- end }}
{{- end }}
