{{- if .Values.podMonitor.enabled -}}
{{- $secret := .Values.podMonitor.existingSecret | quote -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "rondo.fullname" . }}
  labels: {{ include "rondo.labelMap" (list (include "rondo.selector" .) .Values.podMonitor.labels .Values.commonLabels) }}
spec:
  selector:
    matchLabels: { {{- include "rondo.selector" . -}} }
  podMetricsEndpoints:
    - port: http
      path: /metrics
      interval: {{ .Values.podMonitor.interval }}
      scheme: https
      tlsConfig:
        # For this name, a node presents a certificate from Rondo's CA even if it has one of yours.
        serverName: rondo
        ca:
          secret: {name: {{ $secret }}, key: ca.crt}
      basicAuth:
        username: {name: {{ $secret }}, key: username}
        password: {name: {{ $secret }}, key: password}
      relabelings:
        # The alerts and the Grafana dashboard expect this job.
        - {action: replace, targetLabel: job, replacement: rondo}
        # These two separate the alerts of releases.
        - {action: replace, targetLabel: namespace, replacement: {{ .Release.Namespace | quote }}}
        - {action: replace, targetLabel: statefulset, replacement: {{ include "rondo.fullname" . | quote }}}
        # Unlike its address, the name of a pod survives a restart.
        - {action: replace, targetLabel: instance, sourceLabels: [namespace, __meta_kubernetes_pod_name], separator: /}
{{- end }}
