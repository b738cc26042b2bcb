{{- /*
The unknown keys of the objects that the schema leaves open, separated by commas. Earlier charts ignored such keys, so
they cause only a warning. `global` and `enabled` belong to a parent chart.
*/ -}}
{{- define "codeq.unknownValues" -}}
{{- $unknown := keys (omit .Values
  "global" "enabled" "image" "imagePullSecrets" "replicas" "guard" "founders" "shards" "storage" "secretName"
  "tokensSecretName" "tls" "backup" "recovery" "env" "extraVolumes" "extraVolumeMounts" "resources" "service"
  "serviceMonitor" "spread" "podDisruptionBudget" "podAnnotations" "podLabels" "nodeSelector" "nodeAffinity" "tolerations"
  "priorityClassName" "serviceAccountName" "terminationGracePeriodSeconds" "podSecurityContext" "securityContext") }}
{{- range $object, $known := dict
  "image" (list "repository" "tag" "digest" "pullPolicy")
  "storage" (list "size" "className")
  "resources" (list "requests" "limits" "claims")
  "service" (list "type" "port" "grpcPort" "annotations")
  "serviceMonitor" (list "enabled" "labels" "endpoint") }}
{{- range $key, $_ := get $.Values $object | default dict }}
{{- if not (has $key $known) }}
{{- $unknown = append $unknown (printf "%s.%s" $object $key) }}
{{- end }}
{{- end }}
{{- end }}
{{- sortAlpha $unknown | join ", " }}
{{- end }}
