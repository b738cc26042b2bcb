{{- /* Refuses to start a stopped or reinstalled cluster with volumes that do not fit. Renders nothing. */ -}}
{{- $name := include "codeq.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $replicas := int .Values.replicas }}
{{- $isRunning := lookup "apps/v1" "StatefulSet" $namespace $name | dig "spec" "replicas" 0 }}
{{- if not (or $isRunning (.Values.recovery).claim) }}
{{- $recovered := "" }}
{{- if .Release.IsUpgrade }}
{{- $job := lookup "batch/v1" "Job" $namespace (printf "%s-recovery" $name) }}
{{- if dig "status" "succeeded" 0 $job }}
{{- $recovered = (first $job.spec.template.spec.volumes).persistentVolumeClaim.claimName }}
{{- else if dig "status" "active" 0 $job }}
{{- fail (printf "the job %s-recovery has not ended; wait for it" $name) }}
{{- end }}
{{- end }}
{{- $needed := 0 }}
{{- range (lookup "v1" "PersistentVolumeClaim" $namespace "").items }}
{{- $claim := .metadata.name }}
{{- if regexMatch (printf "^data-%s-[0-9]+$" $name) $claim }}
{{- if and $recovered (ne $claim $recovered) }}
{{- fail (printf "%s is now a new cluster, and %s can still contain the old one; delete all data claims except %s first" $recovered $claim $recovered) }}
{{- end }}
{{- $needed = splitList "-" $claim | last | add1 | max $needed }}
{{- end }}
{{- end }}
{{- if and $replicas (lt $replicas $needed) }}
{{- fail (printf "replicas=%d would not start the member on the claim data-%s-%d; set replicas=%d, and shrink the running cluster" $replicas $name (sub $needed 1) $needed) }}
{{- end }}
{{- end }}
