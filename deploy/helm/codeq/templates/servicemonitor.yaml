{{- if .Values.serviceMonitor.enabled }}
{{- $endpoint := dict "port" "http" "path" "/metrics" "scheme" (include "codeq.scheme" .) }}
{{- with include "codeq.httpSecret" . }}
{{- /* Prometheus connects to the IP addresses of the pods, which the certificate does not contain. */}}
{{- $serverName := printf "%s.%s.svc" (include "codeq.name" $) $.Release.Namespace }}
{{- $_ := set $endpoint "tlsConfig" (dict "serverName" $serverName "ca" (dict "secret" (dict "name" . "key" "ca.crt"))) }}
{{- end }}
{{- /* The Prometheus operator refuses an endpoint with two kinds of credentials. */}}
{{- if not (pick (.Values.serviceMonitor.endpoint | default dict) "basicAuth" "bearerTokenFile" "bearerTokenSecret" "oauth2") }}
{{- $_ := set $endpoint "authorization" (dict "credentials" (dict "name" .Values.secretName "key" "METRICS_TOKEN")) }}
{{- end }}
{{- range $field, $value := .Values.serviceMonitor.endpoint }}
{{- $_ := set $endpoint $field $value }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "codeq.name" . }}
  labels: {{- merge (include "codeq.labels" . | fromYaml) (.Values.serviceMonitor.labels | default dict) | toYaml | nindent 4 }}
spec:
  selector:
    # Use the peer service, which lists each pod once, even if the pod is not ready.
    matchLabels: {{- include "codeq.labels" . | nindent 6 }}
      app.kubernetes.io/component: peers
  endpoints: {{- list $endpoint | toYaml | nindent 4 }}
{{- end }}
