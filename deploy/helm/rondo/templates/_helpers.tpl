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

{{/* The labels that select the backup pods. They must not match the Services. */}}
{{- define "rondo.backupSelector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}-backup, app.kubernetes.io/instance: {{ .Release.Name | quote }}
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

{{/* The fields that all pods have. The argument is a list: the root, and the values of this pod. */}}
{{- define "rondo.podFields" -}}
{{- $root := first . -}}
{{- $pod := last . -}}
enableServiceLinks: false
automountServiceAccountToken: false
{{- with $pod.serviceAccountName }}
serviceAccountName: {{ . | quote }}
{{- end }}
{{- with $root.Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $root.Values.podSecurityContext }}
securityContext: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $pod.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $pod.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "rondo.containerSecurityContext" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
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
