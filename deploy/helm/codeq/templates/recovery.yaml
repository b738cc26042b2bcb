{{- with (.Values.recovery).claim }}
# Converts one data volume into a new cluster. It fails and changes nothing while a server uses the volume.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "codeq.name" $ }}-recovery
  labels: {{- include "codeq.labels" $ | nindent 4 }}
spec:
  backoffLimit: 0
  template:
    {{- include "codeq.jobPod" (dict "root" $ "job" "recovery") | nindent 4 }}
      containers:
        - name: recover
          image: {{ include "codeq.image" $ | quote }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          args: [recover, apply, /var/lib/codeq]
          {{- include "codeq.containerSecurity" $ | nindent 10 }}
          resources: {{- toYaml $.Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/codeq }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: data
          persistentVolumeClaim: { claimName: {{ quote . }} }
        - name: tmp
          emptyDir: {}
{{- end }}
