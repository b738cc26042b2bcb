apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "codeq.name" . }}-state
  labels: {{- include "codeq.labels" . | nindent 4 }}
data:
  # Outside the pod template, so that a change of `replicas` restarts no pod.
  founders: {{ min .Values.founders (int .Values.replicas | default .Values.founders) | quote }}
