{{/* The name of the StatefulSet. It is never truncated, so that two releases cannot share it. */}}
{{- define "rondo.fullname" -}}
{{- if .Values.fullnameOverride -}}
  {{- .Values.fullnameOverride -}}
{{- else if contains .Chart.Name .Release.Name -}}
  {{- .Release.Name -}}
{{- else -}}
  {{- .Release.Name }}-{{ .Chart.Name -}}
{{- end -}}
{{- end }}

{{- define "rondo.clusterName" -}}
{{ .Values.clusterName | default (include "rondo.fullname" .) }}
{{- end }}

{{- define "rondo.secretName" -}}
{{ .Values.secret.existingSecret | default (include "rondo.fullname" .) }}
{{- end }}

{{- define "rondo.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{/* The labels that select the nodes. A StatefulSet's selector is immutable: do not change them. */}}
{{- define "rondo.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}, app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* A map of labels on one line. The argument is a list: a selector, then maps, of which the first wins. */}}
{{- define "rondo.labelMap" -}}
{{- $extra := dict -}}
{{- range rest . -}}
  {{- $extra = merge $extra (. | default dict) -}}
{{- end -}}
{ {{- first . }}{{ range $key, $value := $extra }}, {{ $key | quote }}: {{ $value | quote }}{{ end -}} }
{{- end }}

{{- define "rondo.labels" -}}
{{ include "rondo.labelMap" (list (include "rondo.selector" .) .Values.commonLabels) }}
{{- end }}

{{/* The text of the provisioning file. It is needed even without entries, to remove the last user. */}}
{{- define "rondo.provisionFile" -}}
{{- $users := dict }}
{{- range $name, $user := .Values.provision.users }}
  {{- $_ := set $users $name (dict "password_file" (printf "/provision/passwords/%s" $name) "grants" $user.grants) }}
{{- end }}
{{- toYaml (dict "buckets" (.Values.provision.buckets | default dict) "users" $users) }}
{{- end }}

{{/* The variables that configure backups. */}}
{{- define "rondo.backupEnv" -}}
{{- $backup := .Values.backup -}}
- {name: RONDO_BACKUP_TO, value: {{ $backup.s3.url | default (printf "/backup/%s" (include "rondo.fullname" .)) | quote }}}
- {name: RONDO_BACKUP_INTERVAL, value: {{ $backup.interval | quote }}}
{{- with $backup.time }}
- {name: RONDO_BACKUP_TIME, value: {{ . | quote }}}
{{- end }}
{{- with $backup.keep }}
- {name: RONDO_BACKUP_KEEP, value: {{ . | quote }}}
{{- end }}
{{- with $backup.encryptTo }}
- {name: RONDO_BACKUP_ENCRYPT_TO, value: {{ join "," . | quote }}}
{{- end }}
{{- if $backup.identitySecret }}
- {name: RONDO_BACKUP_IDENTITY_FILE, value: /backup-identity/identity}
{{- end }}
{{- if $backup.users }}
- {name: RONDO_BACKUP_USERS, value: "true"}
{{- end }}
{{- if $backup.consistent }}
- {name: RONDO_BACKUP_CONSISTENT, value: "true"}
{{- end }}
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
{{- end }}

{{/* A size in a form that can be compared. The API server rewrites 1024Mi as 1Gi. */}}
{{- define "rondo.normalizedSize" -}}
{{- $factor := get (dict "Mi" 1 "Gi" 1024 "Ti" 1048576) (regexFind "[A-Za-z]*$" .) -}}
{{- if $factor }}{{ mul (regexFind "^[0-9]+" . | atoi) $factor }}Mi{{ else }}{{ . }}{{ end -}}
{{- end }}

{{- /* The node names of the founders, as a JSON array. */}}
{{- define "rondo.founders" -}}
{{- $names := .Values.founders }}
{{- if not (kindIs "slice" $names) }}
  {{- $names = list }}
  {{- range until (int .Values.founders) }}
    {{- $names = append $names (list $.Values.region (include "rondo.fullname" $) (toString .) | compact | join "-") }}
  {{- end }}
{{- end }}
{{- toJson $names }}
{{- end }}
