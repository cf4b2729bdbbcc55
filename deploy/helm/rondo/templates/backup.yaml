{{- if .Values.backup.enabled -}}
{{- $name := include "rondo.fullname" . -}}
{{- $backup := .Values.backup -}}
{{- $labels := include "rondo.labelMap" (list (include "rondo.backupSelector" .) .Values.commonLabels) -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels: {{ $labels }}
spec:
  schedule: {{ $backup.schedule | quote }}
  timeZone: {{ $backup.timeZone | quote }}
  concurrencyPolicy: Forbid # only one backup may write to a location at a time
  startingDeadlineSeconds: 3600
  jobTemplate:
    spec:
      activeDeadlineSeconds: 72000 # a hung job must not block the next night's backup
      backoffLimit: 3 # a retry reuses the unencrypted files that the failed attempt wrote
      template:
        metadata:
          labels: {{ $labels }}
          {{- with $backup.podAnnotations }}
          annotations: {{- toYaml . | nindent 12 }}
          {{- end }}
        spec:
          restartPolicy: Never
          {{- include "rondo.podFields" (list . $backup) | nindent 10 }}
          containers:
            - name: backup
              image: {{ include "rondo.image" . | quote }} # the same version as the nodes
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              command:
                - /rondo
                - backup
                - {{ $backup.s3.url | default (printf "/backup/%s" $name) | quote }}
                {{- with $backup.keep }}
                - --keep={{ . }}
                {{- end }}
                {{- range $backup.encryptTo }}
                - --encrypt-to={{ . }}
                {{- end }}
                {{- if $backup.users }}
                - --users
                {{- end }}
              env:
                - {name: RONDO_NODE, value: "https://{{ $name }}:7070"}
                - name: RONDO_USER
                  valueFrom: {secretKeyRef: {name: {{ $backup.existingSecret | quote }}, key: username}}
                - {name: RONDO_PASSWORD_FILE, value: /access/password}
                # The output of "rondo ca". It also works if the nodes have a certificate of yours.
                - {name: RONDO_CA, value: /access/ca.crt}
                {{- with $backup.s3.region }}
                - {name: AWS_REGION, value: {{ . | quote }}}
                {{- end }}
                {{- with $backup.s3.endpoint }}
                - {name: AWS_ENDPOINT_URL, value: {{ . | quote }}}
                {{- end }}
                {{- if $backup.s3.caConfigMap }}
                - {name: AWS_CA_BUNDLE, value: /s3/ca.crt}
                {{- end }}
                {{- with $backup.s3.existingSecret }}
                - name: AWS_ACCESS_KEY_ID
                  valueFrom: {secretKeyRef: {name: {{ . | quote }}, key: AWS_ACCESS_KEY_ID}}
                - name: AWS_SECRET_ACCESS_KEY
                  valueFrom: {secretKeyRef: {name: {{ . | quote }}, key: AWS_SECRET_ACCESS_KEY}}
                {{- end }}
                {{- with $backup.extraEnv }}
                {{- toYaml . | nindent 16 }}
                {{- end }}
              {{- with $backup.resources }}
              resources: {{- toYaml . | nindent 16 }}
              {{- end }}
              {{- include "rondo.containerSecurityContext" . | nindent 14 }}
              volumeMounts:
                - {name: access, mountPath: /access, readOnly: true}
                {{- if $backup.existingClaim }}
                - {name: backup, mountPath: /backup}
                {{- end }}
                {{- if $backup.s3.caConfigMap }}
                - {name: s3, mountPath: /s3, readOnly: true}
                {{- end }}
          volumes:
            - name: access
              secret: {secretName: {{ $backup.existingSecret | quote }}, defaultMode: 0440}
            {{- with $backup.existingClaim }}
            - name: backup
              persistentVolumeClaim: {claimName: {{ . | quote }}}
            {{- end }}
            {{- with $backup.s3.caConfigMap }}
            - name: s3
              configMap: {name: {{ . | quote }}}
            {{- end }}
{{- end }}
