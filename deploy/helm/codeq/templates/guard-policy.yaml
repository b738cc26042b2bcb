{{- if (.Values.guard).admissionPolicy }}
{{- $name := include "codeq.name" . }}
{{- $policy := printf "%s.%s" $name .Release.Namespace }}
# Refuses changes of the StatefulSet that endanger the majority. Kubernetes evaluates it once for each pod, as `params`.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $policy }}
  labels: {{- include "codeq.labels" . | nindent 4 }}
spec:
  paramKind: { apiVersion: v1, kind: Pod }
  matchConstraints:
    namespaceSelector:
      matchLabels: { kubernetes.io/metadata.name: {{ quote .Release.Namespace }} }
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [statefulsets, statefulsets/scale]
        resourceNames: [{{ $name }}]
  matchConditions:
    # Stopping and starting the whole cluster is allowed. A Scale omits the number 0.
    - name: keeps-running
      expression: object.spec.?replicas.orValue(0) > 0 && oldObject.spec.?replicas.orValue(0) > 0
  variables:
    - name: ordinal
      expression: int(params.metadata.name.substring({{ len $name | add1 }}))
    - name: isDeleted
      expression: variables.ordinal >= object.spec.replicas && variables.ordinal < oldObject.spec.replicas
    - name: isReady
      expression: params.status.?conditions.orValue([]).exists(c, c.type == 'Ready' && c.status == 'True')
    - name: restarts
      expression: has(object.spec.template) && object.spec.template != oldObject.spec.template
    - name: readyCount
      expression: oldObject.status.?readyReplicas.orValue(0)
  validations:
    - expression: "!(variables.isDeleted && params.status.phase == 'Running')"
      reason: Forbidden
      messageExpression: >-
        'lowering replicas would stop voters. Demote each first: kubectl exec {{ $name }}-0 -- codeq member demote '
        + params.metadata.name + ' && kubectl label pod ' + params.metadata.name + ' codeq/guard=off'
    # A rolling update begins at the highest number, and does not wait for pods with lower numbers.
    - expression: >-
        !(variables.restarts && variables.readyCount == oldObject.spec.replicas / 2 + 1
        && !variables.isReady && variables.ordinal < variables.readyCount)
      reason: Forbidden
      messageExpression: >-
        'restarting the pods would lose the majority, because ' + params.metadata.name + ' is not ready. Repair it first, '
        + 'or accept the outage: kubectl label pod ' + params.metadata.name + ' codeq/guard=off'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $policy }}
  labels: {{- include "codeq.labels" . | nindent 4 }}
spec:
  policyName: {{ $policy }}
  validationActions: [Deny]
  paramRef:
    namespace: {{ quote .Release.Namespace }}
    parameterNotFoundAction: Allow
    selector:
      matchLabels: {{- include "codeq.labels" . | nindent 8 }}
      matchExpressions:
        - { key: statefulset.kubernetes.io/pod-name, operator: Exists }
        - { key: codeq/guard, operator: NotIn, values: ["off"] }
{{- end }}
