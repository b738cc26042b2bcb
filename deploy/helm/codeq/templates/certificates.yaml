{{- $name := include "codeq.name" . }}
{{- $namespace := .Release.Namespace }}
{{- with ((.Values.tls).http).issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-http
  labels: {{- include "codeq.labels" $ | nindent 4 }}
spec:
  secretName: {{ include "codeq.httpSecret" $ | quote }}
  issuerRef: {{- toYaml . | nindent 4 }}
  privateKey: { algorithm: ECDSA, rotationPolicy: Always }
  usages: [digital signature, server auth]
  dnsNames:
    - {{ $name }}
    - {{ $name }}.{{ $namespace }}
    - {{ $name }}.{{ $namespace }}.svc
    - {{ $name }}.{{ $namespace }}.svc.cluster.local
    # The addresses that the nodes announce.
    - "*.{{ include "codeq.peers" $ }}.{{ $namespace }}.svc"
    # For commands in a pod, and for `kubectl port-forward`.
    - localhost
    {{- range $.Values.tls.http.dnsNames }}
    - {{ quote . }}
    {{- end }}
{{- end }}
{{- with ((.Values.tls).peers).issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-peers
  labels: {{- include "codeq.labels" $ | nindent 4 }}
spec:
  secretName: {{ include "codeq.peerSecret" $ | quote }}
  issuerRef: {{- toYaml . | nindent 4 }}
  privateKey: { algorithm: ECDSA, rotationPolicy: Always }
  usages: [digital signature, server auth, client auth]
  # A node needs its exact name. With spare names, a new pod does not wait for a new certificate.
  dnsNames:
    {{- range until (max 9 $.Values.replicas | int) }}
    - {{ $name }}-{{ . }}
    {{- end }}
{{- end }}
