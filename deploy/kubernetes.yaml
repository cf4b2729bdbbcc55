# A cluster of three nodes on Kubernetes. It needs the image, and the cluster secret:
#
#   openssl rand -hex 32 | kubectl create secret generic rondo --from-file=cluster=/dev/stdin
#   kubectl apply -f deploy/kubernetes.yaml
#   kubectl rollout status statefulset/rondo
#   kubectl exec rondo-0 -- /rondo status
#
# docs/operations.md says how to grow, shrink and upgrade it.

# The nodes find each other by this name. They must do so before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: rondo-nodes
  labels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: rondo}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: rondo}
  ports:
    - {name: http, port: 7070}
    - {name: peer, port: 7071}
    - {name: gossip, port: 7072}
    - {name: gossip-udp, port: 7072, protocol: UDP}
---
# Clients use https://rondo:7070, which leads to nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: rondo
  labels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: rondo}
spec:
  selector: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: rondo}
  ports:
    - {name: http, port: 7070, targetPort: http}
---
# Only the nodes reach each other's replica and gossip ports. Add "from" to the first rule to limit
# who reaches the API.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: rondo
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: rondo}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7070}]
    - ports: [{port: 7071}, {port: 7072}, {port: 7072, protocol: UDP}]
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: rondo}
---
# Node drains evict one pod at a time. This does not limit scaling down.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: rondo
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: rondo}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: rondo
  labels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: rondo}
spec:
  # Change the number here, never with "kubectl scale": the next apply would undo that, and remove
  # pods that still own data. Lower it by one at a time, after "rondo leave" in the last pod.
  replicas: 3
  serviceName: rondo-nodes
  podManagementPolicy: Parallel # a node is ready only when it has reached others
  selector:
    matchLabels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: rondo}
  template:
    metadata:
      labels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: rondo}
    spec:
      # Time for the preStop command, and 15 s for the node to drain.
      terminationGracePeriodSeconds: 320
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # Pods share a machine only if there are fewer machines than pods. Zones are a preference.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: rondo}
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor # machines that cannot take the pod do not count
          labelSelector:
            matchLabels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: rondo}
      containers:
        - name: rondo
          image: rondo:0.1.0 # from your registry; to upgrade, change the version and apply
          imagePullPolicy: IfNotPresent
          env:
            - {name: RONDO_JOIN, value: "rondo-nodes:7072"}
            - {name: RONDO_EXPECT, value: "3"} # for the first ring; leave it when you add nodes
            - {name: RONDO_SECRET_FILE, value: /secret/cluster}
            - name: RONDO_ADVERTISE
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            # Kubernetes 1.35 and later copies this label from the machine. Without it there is no zone.
            - name: RONDO_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
          ports:
            - {name: http, containerPort: 7070}
            - {name: peer, containerPort: 7071}
            - {name: gossip, containerPort: 7072}
            - {name: gossip-udp, containerPort: 7072, protocol: UDP}
          # After a stop of all, a node waits for others: that is no reason to restart it.
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            # A rolling update, or an eviction, waits until every quorum can be met without this node.
            # It protects against one stop at a time, and after five minutes the pod stops anyway.
            preStop:
              exec: {command: [/rondo, safe-to-stop, --wait, --timeout=5m]}
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 1Gi} # a limit on the CPU would freeze the node for milliseconds at a time
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secret, mountPath: /secret, readOnly: true}
      volumes:
        - name: secret
          secret: {secretName: rondo, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        # storageClassName: ssd # without it, the default class
        resources:
          requests: {storage: 20Gi}
