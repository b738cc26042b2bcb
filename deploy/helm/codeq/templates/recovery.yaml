{{- with (.Values.recovery).claim }}
# Converts one data volume into a new cluster. It fails and changes nothing while a server uses the volume.
# Only `kubectl create job` runs it. A plain Job would run again in `helm rollback`, and split the cluster.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "codeq.name" $ | trunc 43 }}-recovery
  labels: {{- include "codeq.labels" $ | nindent 4 }}
spec:
  suspend: true
  schedule: "@yearly"
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        {{- include "codeq.jobPod" (dict "root" $ "job" "recovery") | nindent 8 }}
          containers:
            - name: recover
              image: {{ include "codeq.image" $ | quote }}
              imagePullPolicy: {{ $.Values.image.pullPolicy }}
              args: [recover, apply, /var/lib/codeq]
              {{- include "codeq.containerSecurity" $ | nindent 14 }}
              resources: {{- toYaml $.Values.resources | nindent 16 }}
              volumeMounts:
                - { name: data, mountPath: /var/lib/codeq }
                - { name: tmp, mountPath: /tmp }
          volumes:
            - name: data
              persistentVolumeClaim: { claimName: {{ quote . }} }
            - name: tmp
              emptyDir: {}
{{- end }}
