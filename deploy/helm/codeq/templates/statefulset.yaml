{{- $secrets := include "codeq.mountedSecrets" . | fromYaml -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "codeq.name" . }}
  labels: {{- include "codeq.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "codeq.peers" . }}
  replicas: {{ .Values.replicas }}
  # Start all pods at once. The founding nodes wait for each other, so an ordered start would never finish.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "codeq.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "codeq.labels" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds | default 30 }}
      {{- include "codeq.pod" . | nindent 6 }}
      affinity:
        {{- with .Values.nodeAffinity }}
        nodeAffinity: {{- toYaml . | nindent 10 }}
        {{- end }}
        podAntiAffinity:
          {{- if (.Values.spread).nodes | default "" | eq "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "codeq.labels" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "codeq.labels" . | nindent 20 }}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ (.Values.spread).zones | default "" | eq "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels: {{- include "codeq.labels" . | nindent 14 }}
      containers:
        - name: codeq
          image: {{ include "codeq.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [serve]
          ports:
            - { name: http, containerPort: 8080 }
            - { name: peers, containerPort: 7000 }
          env: {{- include "codeq.env" . | nindent 12 }}
          envFrom:
            - secretRef: { name: {{ quote .Values.secretName }} }
          startupProbe: {{- include "codeq.probe" (dict "root" . "state" "live") | nindent 12 }}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe: {{- include "codeq.probe" (dict "root" . "state" "live") | nindent 12 }}
            periodSeconds: 5
            failureThreshold: 3
          readinessProbe: {{- include "codeq.probe" (dict "root" . "state" "ready") | nindent 12 }}
            periodSeconds: 2
            failureThreshold: 2
          {{- include "codeq.containerSecurity" . | nindent 10 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/codeq }
            - { name: tmp, mountPath: /tmp }
            {{- /* Whole Secrets, because Kubernetes does not update a file that is mounted with subPath. */}}
            {{- range $volume, $_ := $secrets }}
            - { name: {{ $volume }}, mountPath: /etc/codeq/{{ $volume }}, readOnly: true }
            {{- end }}
            {{- if (.Values.backup).volume }}
            - { name: backup, mountPath: /var/backups/codeq }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        {{- range $volume, $secret := $secrets }}
        - name: {{ $volume }}
          # Mode 0440: the server refuses keys that all users can read.
          secret: { secretName: {{ quote $secret }}, defaultMode: 288 }
        {{- end }}
        {{- with (.Values.backup).volume }}
        - name: backup
          {{- toYaml . | nindent 10 }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage.size }} }
