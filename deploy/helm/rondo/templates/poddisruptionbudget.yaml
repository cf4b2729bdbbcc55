# Node drains evict one pod at a time. This does not limit scaling down.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "rondo.fullname" . }}
  labels: {{ include "rondo.labels" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { {{- include "rondo.selector" . -}} }
