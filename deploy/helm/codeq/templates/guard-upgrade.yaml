{{- /*
Refuses a `helm upgrade` that would delete the pod of a voter, before Helm changes anything. Renders nothing.
`helm template` and `helm rollback` look nothing up; guard-policy.yaml covers them.
*/ -}}
{{- $name := include "codeq.name" . }}
{{- $replicas := int .Values.replicas }}
{{- if and .Release.IsUpgrade $replicas }}
{{- $current := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 | int }}
{{- $kubectl := printf "kubectl -n %s" .Release.Namespace }}
{{- $before := "" }}
{{- $after := "" }}
{{- range untilStep $replicas $current 1 }}
{{- $member := printf "%s-%d" $name . }}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace $member }}
{{- if and (dig "status" "phase" "" $pod | eq "Running") (dig "metadata" "labels" "codeq/guard" "" $pod | ne "off") }}
{{- $before = printf "%s\n  %s exec %s-0 -- codeq member demote %s && %s label pod %s codeq/guard=off" $before $kubectl $name $member $kubectl $member }}
{{- end }}
{{- $after = printf "%s\n  %s delete pvc data-%s && %s exec %s-0 -- codeq member remove %s" $after $kubectl $member $kubectl $name $member }}
{{- end }}
{{- if $before }}
{{- fail (printf "lowering replicas from %d to %d would stop voters. Demote them first:%s\nRepeat this upgrade, and then remove them:%s" $current $replicas $before $after) }}
{{- end }}
{{- end }}
