{{- /*
`helm upgrade --reuse-values` renders these templates with the values of the previous chart. Values that an earlier
chart lacks can therefore be absent, and are read as (.Values.a).b.
*/ -}}

{{- define "codeq.name" -}}
{{ .Release.Name }}-codeq
{{- end }}

{{- define "codeq.peers" -}}
{{ include "codeq.name" . }}-peers
{{- end }}

{{- /* The selector of the StatefulSet, which cannot change in an upgrade. */ -}}
{{- define "codeq.labels" -}}
app.kubernetes.io/name: codeq
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "codeq.image" -}}
{{- with .Values.image }}
{{- if .digest }}{{ .repository }}@{{ .digest }}{{ else }}{{ .repository }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}
{{- end }}
{{- end }}

{{- /* The Secret of the certificate for `side`, which is http or peers. Empty if that side is not encrypted. */ -}}
{{- define "codeq.tlsSecret" -}}
{{- $tls := get (.root.Values.tls | default dict) .side | default dict }}
{{- if $tls.secretName }}{{ $tls.secretName }}{{ else if $tls.issuerRef }}{{ include "codeq.name" .root }}-{{ .side }}-tls{{ end }}
{{- end }}

{{- define "codeq.httpSecret" -}}
{{ include "codeq.tlsSecret" (dict "root" . "side" "http") }}
{{- end }}

{{- define "codeq.peerSecret" -}}
{{ include "codeq.tlsSecret" (dict "root" . "side" "peers") }}
{{- end }}

{{- define "codeq.scheme" -}}
{{ if include "codeq.httpSecret" . }}https{{ else }}http{{ end }}
{{- end }}

{{- /* The Secrets that pods mount below /etc/codeq, by the name of their volume and folder. */ -}}
{{- define "codeq.mountedSecrets" -}}
{{- with include "codeq.httpSecret" . }}
http-tls: {{ quote . }}
{{- end }}
{{- with ((.Values.tls).http).clientCaSecretName }}
client-ca: {{ quote . }}
{{- end }}
{{- with include "codeq.peerSecret" . }}
peer-tls: {{ quote . }}
{{- end }}
{{- with .Values.tokensSecretName }}
tokens: {{ quote . }}
{{- end }}
{{- end }}

{{- /* The handler of a probe for `state`, which is live or ready. */ -}}
{{- define "codeq.probe" -}}
{{- if ((.root.Values.tls).http).clientCaSecretName -}}
{{- /* The kubelet has no client certificate. The command uses the socket in the data directory. */ -}}
exec: { command: [codeq, health, --{{ .state }}] }
{{- else -}}
httpGet: { path: /{{ .state }}z, port: http, scheme: {{ include "codeq.scheme" .root | upper }} }
{{- end }}
timeoutSeconds: 3
{{- end }}

{{- /* The URL of the service for clients. */ -}}
{{- define "codeq.url" -}}
{{ include "codeq.scheme" . }}://{{ include "codeq.name" . }}.{{ .Release.Namespace }}.svc:{{ .Values.service.port }}
{{- end }}
