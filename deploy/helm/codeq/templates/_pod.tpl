{{- /* The fields that the pods of the servers and of the jobs share. */ -}}
{{- define "codeq.pod" -}}
automountServiceAccountToken: false
# The variables of a service whose name begins with codeq would look like settings.
enableServiceLinks: false
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
securityContext:
  {{- with .Values.podSecurityContext }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
  {{- end }}
nodeSelector: {{- toYaml .Values.nodeSelector | nindent 2 }}
tolerations: {{- toYaml .Values.tolerations | nindent 2 }}
{{- end }}

{{- define "codeq.containerSecurity" -}}
securityContext:
  {{- with .Values.securityContext }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
  {{- end }}
{{- end }}

{{- /* The start of the pod template of `job`. Its name label keeps the pod out of the services and the disruption budget. */ -}}
{{- define "codeq.jobPod" -}}
{{- $name := dict "app.kubernetes.io/name" (printf "codeq-%s" .job) -}}
metadata:
  labels: {{- merge $name (include "codeq.labels" .root | fromYaml) (.root.Values.podLabels | default dict) | toYaml | nindent 4 }}
spec:
  restartPolicy: Never
  {{- include "codeq.pod" .root | nindent 2 }}
  {{- with .root.Values.nodeAffinity }}
  affinity:
    nodeAffinity: {{- toYaml . | nindent 6 }}
  {{- end }}
{{- end }}
