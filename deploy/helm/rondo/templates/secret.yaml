{{- if .Values.secret.value -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "rondo.fullname" . }}
  labels: {{ include "rondo.labels" . }}
  annotations:
    # Like the volumes, the secret outlives the release. It also survives a move to existingSecret.
    helm.sh/resource-policy: keep
data:
  cluster: {{ .Values.secret.value | b64enc | quote }}
{{- end }}
