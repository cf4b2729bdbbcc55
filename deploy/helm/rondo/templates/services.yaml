# Headless Service for peer discovery. Pods must find each other before they can become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "rondo.fullname" . }}-nodes
  labels: {{ include "rondo.labels" . }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { {{- include "rondo.selector" . -}} }
  ports:
    - {name: http, port: 7070}
    - {name: peer, port: 7071}
    - {name: gossip, port: 7072}
    - {name: gossip-udp, port: 7072, protocol: UDP}
---
# Client Service, which routes to ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "rondo.fullname" . }}
  labels: {{ include "rondo.labels" . }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: { {{- include "rondo.selector" . -}} }
  ports:
    - {name: http, port: 7070, targetPort: http}
---
# Routes to unready nodes too. When no node is ready, they still serve r=1, w=1, health and the console.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "rondo.fullname" . }}-live
  labels: {{ include "rondo.labels" . }}
spec:
  publishNotReadyAddresses: true
  selector: { {{- include "rondo.selector" . -}} }
  ports:
    - {name: http, port: 7070, targetPort: http}
