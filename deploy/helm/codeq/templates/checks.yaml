{{- /* Refuses combinations of values that the schema cannot describe. Renders nothing. */ -}}
{{- $http := (.Values.tls).http | default dict }}
{{- $peers := (.Values.tls).peers | default dict }}
{{- $backup := .Values.backup | default dict }}
{{- if and $http.clientCaSecretName (not (include "codeq.httpSecret" .)) }}
{{- fail "tls.http.clientCaSecretName requires HTTPS: set tls.http.secretName or tls.http.issuerRef" }}
{{- end }}
{{- if and $http.dnsNames (not $http.issuerRef) }}
{{- fail "tls.http.dnsNames requires tls.http.issuerRef" }}
{{- end }}
{{- if and $peers.perPod (or $peers.issuerRef (not $peers.secretName)) }}
{{- fail "tls.peers.perPod requires tls.peers.secretName, without tls.peers.issuerRef" }}
{{- end }}
{{- if and (or $backup.interval $backup.keep) (not $backup.volume) }}
{{- fail "backup.interval and backup.keep require backup.volume" }}
{{- end }}
{{- if and .Values.serviceMonitor.enabled $http.clientCaSecretName (not (.Values.serviceMonitor.endpoint).tlsConfig) }}
{{- fail "Prometheus needs a client certificate: set serviceMonitor.endpoint.tlsConfig" }}
{{- end }}
{{- $upload := $backup.upload | default dict }}
{{- range $key := list "image" "destination" "recipients" "secretName" }}
{{- if and $upload.schedule (not (get $upload $key)) }}
{{- fail (printf "backup.upload.schedule requires backup.upload.%s" $key) }}
{{- end }}
{{- end }}
{{- if and $upload.destination (not $upload.schedule) }}
{{- fail "backup.upload.destination requires backup.upload.schedule" }}
{{- end }}
{{- if and (.Values.recovery).claim (int .Values.replicas) }}
{{- fail "recovery.claim requires replicas=0; after the recovery, clear it with --set recovery.claim=" }}
{{- end }}
{{- $tolerated := max 1 (div (sub .Values.replicas 1) 2) }}
{{- if gt (int64 (.Values.podDisruptionBudget).maxUnavailable) $tolerated }}
{{- fail (printf "podDisruptionBudget.maxUnavailable must be at most %d with %v replicas, so that a majority remains" $tolerated .Values.replicas) }}
{{- end }}
{{- /* Kubernetes accepts a StatefulSet with a longer name, but cannot create its pods. */}}
{{- if gt (len .Release.Name) 46 }}
{{- fail (printf "the name of the release must have at most 46 characters, not %d" (len .Release.Name)) }}
{{- end }}
