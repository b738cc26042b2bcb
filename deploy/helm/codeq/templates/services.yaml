{{- $scheme := include "codeq.scheme" . -}}
# For clients. Every ready node accepts every request.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "codeq.name" . }}
  labels: {{- include "codeq.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "codeq.labels" . | nindent 4 }}
  ports:
    - { name: http, port: {{ .Values.service.port }}, targetPort: http, appProtocol: {{ $scheme }} }
    {{- $grpcPort := int .Values.service.grpcPort }}
    {{- if and $grpcPort (ne $grpcPort (int .Values.service.port)) }}
    - { name: grpc, port: {{ $grpcPort }}, targetPort: http, appProtocol: {{ eq $scheme "https" | ternary "https" "kubernetes.io/h2c" }} }
    {{- end }}
---
# For connections between nodes, which must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "codeq.peers" . }}
  labels: {{- include "codeq.labels" . | nindent 4 }}
    app.kubernetes.io/component: peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "codeq.labels" . | nindent 4 }}
  ports:
    - { name: peers, port: 7000, targetPort: peers, appProtocol: tcp }
    - { name: http, port: 8080, targetPort: http, appProtocol: {{ $scheme }} }
