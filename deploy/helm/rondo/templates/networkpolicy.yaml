{{- if .Values.networkPolicy.enabled -}}
# Restricts the peer and gossip ports to Rondo's nodes. A rule without "from" admits all sources.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "rondo.fullname" . }}
  labels: {{ include "rondo.labels" . }}
spec:
  podSelector:
    matchLabels: { {{- include "rondo.selector" . -}} }
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7070}]
      {{- with .Values.networkPolicy.clients }}
      from:
        {{- toYaml . | nindent 8 }}
        {{- with $.Values.networkPolicy.prometheus }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
    - ports: [{port: 7070}, {port: 7071}, {port: 7072}, {port: 7072, protocol: UDP}]
      from:
        - podSelector:
            matchLabels: { {{- include "rondo.selector" . -}} }
        {{- with .Values.networkPolicy.peers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
