{{- /*
After the cluster has formed, pods with empty volumes must only join. Otherwise they create a second cluster while they
cannot reach the first. A cluster that grows counts as formed even if no pod is ready.
*/ -}}
{{- $replicas := int .Values.replicas }}
{{- $isFormed := false }}
{{- if .Release.IsUpgrade }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "codeq.name" .) }}
{{- $state := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-state" (include "codeq.name" .)) }}
{{- $current := dig "spec" "replicas" 0 $set | int }}
{{- $grows := and $current (gt $replicas $current) }}
{{- $isFormed = or (dig "data" "formed" "" $state) (dig "status" "readyReplicas" 0 $set) $grows (.Values.recovery).claim }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "codeq.name" . }}-state
  labels: {{- include "codeq.labels" . | nindent 4 }}
data:
  # Outside the pod template, so that a change of `replicas` restarts no pod.
  {{- if $isFormed }}
  founders: "0"
  formed: "true"
  {{- else if eq (toString .Values.founders) "all" }}
  founders: {{ min 9 ($replicas | default 3) | quote }}
  {{- else }}
  founders: {{ min .Values.founders ($replicas | default .Values.founders) | quote }}
  {{- end }}
