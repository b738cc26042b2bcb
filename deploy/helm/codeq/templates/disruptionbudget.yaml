{{- $budget := .Values.podDisruptionBudget | default dict }}
{{- if dig "enabled" true $budget }}
# Voluntary disruptions leave a majority of the nodes.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "codeq.name" . }}
  labels: {{- include "codeq.labels" . | nindent 4 }}
spec:
  maxUnavailable: {{ dig "maxUnavailable" 1 $budget }}
  selector:
    matchLabels: {{- include "codeq.labels" . | nindent 6 }}
{{- end }}
