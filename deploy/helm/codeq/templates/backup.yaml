{{- $upload := (.Values.backup).upload | default dict }}
{{- if $upload.schedule }}
# Each step begins after the previous one has written its whole file, so only verified backups reach the store.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "codeq.name" . | trunc 45 }}-backup
  labels: {{- include "codeq.labels" . | nindent 4 }}
spec:
  schedule: {{ quote $upload.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 1
      activeDeadlineSeconds: {{ $upload.deadlineSeconds | default 10800 | int }}
      template:
        {{- include "codeq.jobPod" (dict "root" . "job" "backup") | nindent 8 }}
          initContainers:
            - name: save
              image: {{ include "codeq.image" . | quote }}
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              args:
                - snapshot
                - save
                - /tmp/backup.tar
                - --endpoints={{ include "codeq.url" . }}
                - --token-file=/etc/backup/token
                {{- if include "codeq.httpSecret" . }}
                - --ca=/etc/backup/ca.crt
                {{- end }}
                {{- if ((.Values.tls).http).clientCaSecretName }}
                - --cert=/etc/backup/tls.crt
                - --key=/etc/backup/tls.key
                {{- end }}
              {{- include "codeq.containerSecurity" . | nindent 14 }}
              resources: {{ $upload.resources | default dict | toJson }}
              volumeMounts:
                - { name: tmp, mountPath: /tmp }
                - { name: secret, mountPath: /etc/backup, readOnly: true }
          containers:
            - name: upload
              image: {{ quote $upload.image }}
              command:
                - sh
                - -ec
                - |
                  file=$DESTINATION/codeq-$(date -u +%Y%m%dT%H%M%SZ).tar.age
                  echo "$RECIPIENTS" | age --recipients-file - --output /tmp/backup.tar.age /tmp/backup.tar
                  rclone copyto /tmp/backup.tar.age "$file"
                  echo "stored $file"
              env:
                - { name: DESTINATION, value: {{ $upload.destination | default "" | trimSuffix "/" | quote }} }
                - { name: RECIPIENTS, value: {{ join "\n" $upload.recipients | quote }} }
                - { name: RCLONE_CONFIG, value: /etc/backup/rclone.conf }
                - { name: HOME, value: /tmp }
              {{- include "codeq.containerSecurity" . | nindent 14 }}
              resources: {{ $upload.resources | default dict | toJson }}
              volumeMounts:
                - { name: tmp, mountPath: /tmp }
                - { name: secret, mountPath: /etc/backup/rclone.conf, subPath: rclone.conf, readOnly: true }
          volumes:
            - name: tmp
              {{- $upload.volume | default (dict "emptyDir" dict) | toYaml | nindent 14 }}
            - name: secret
              secret: { secretName: {{ quote $upload.secretName }}, defaultMode: 288 }
{{- end }}
