# A three-node Rondo cluster. Create the two Secrets and deploy:
#
#   openssl rand -hex 32 | kubectl create secret generic rondo --from-file=cluster=/dev/stdin
#   openssl rand -hex 32 | kubectl create secret generic rondo-admin --from-file=password=/dev/stdin
#   kubectl apply -f kubernetes.yaml
#   kubectl rollout status statefulset/rondo
#   kubectl exec rondo-0 -- /rondo status
#
# Clients connect to https://rondo:7070. See docs/operations/kubernetes.md for scaling, upgrades,
# backups and provisioning.
#
# Generated from the Helm chart by "make manifests". Make your changes in a copy.

# Headless Service for peer discovery. Pods must find each other before they can become ready.
apiVersion: v1
kind: Service
metadata:
  name: rondo-nodes
  labels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: "rondo"}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: "rondo"}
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
  name: rondo
  labels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: "rondo"}
spec:
  type: ClusterIP
  selector: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: "rondo"}
  ports:
    - {name: http, port: 7070, targetPort: http}
---
# Routes to unready nodes too. When no node is ready, they still serve r=1, w=1, health and the console.
apiVersion: v1
kind: Service
metadata:
  name: rondo-live
  labels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: "rondo"}
spec:
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: "rondo"}
  ports:
    - {name: http, port: 7070, targetPort: http}
---
# Restricts the peer and gossip ports to Rondo's nodes. A rule without "from" admits all sources.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: rondo
  labels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: "rondo"}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: "rondo"}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7070}]
    - ports: [{port: 7070}, {port: 7071}, {port: 7072}, {port: 7072, protocol: UDP}]
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: "rondo"}
---
# Node drains evict one pod at a time. This does not limit scaling down.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: rondo
  labels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: "rondo"}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: "rondo"}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: rondo
  labels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: "rondo"}
spec:
  # Never use "kubectl scale": the next apply would revert it and delete pods that still own data.
  # To scale down, run "rondo leave" in the last pod, then decrease this value by one.
  replicas: 3
  serviceName: rondo-nodes
  podManagementPolicy: Parallel # a node cannot become ready until its peers are running
  selector:
    matchLabels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: "rondo"}
  template:
    metadata:
      labels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: "rondo"}
      annotations:
        rondo/provision: |-
          buckets: {}
          users: {}
    spec:
      # Five minutes for the preStop hook, plus 15 s for a graceful shutdown.
      terminationGracePeriodSeconds: 320
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      # Spread the pods evenly. They share a machine if there are fewer machines than pods.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          nodeTaintsPolicy: Honor # ignore machines whose taints exclude the pod
          labelSelector:
            matchLabels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: "rondo"}
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {app.kubernetes.io/name: rondo, app.kubernetes.io/instance: "rondo"}
      containers:
        - name: rondo
          image: "ghcr.io/rondodb/rondo:0.1.0"
          imagePullPolicy: IfNotPresent
          env:
            - {name: RONDO_CLUSTER, value: "rondo"}
            - {name: RONDO_JOIN, value: "rondo-nodes:7072"}
            - {name: RONDO_FOUNDERS, value: "rondo-0,rondo-1,rondo-2"} # do not change this when scaling
            - {name: RONDO_SECRET_FILE, value: /secret/cluster}
            - name: RONDO_ADVERTISE
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            # Kubernetes 1.35 and later copies this label from the Node. Otherwise the zone is empty.
            - name: RONDO_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            # The certificate always covers the names that end in .svc or .local. These are the shorter ones.
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: RONDO_HTTP_NAMES, value: "rondo.$(POD_NAMESPACE),rondo-live.$(POD_NAMESPACE),.rondo-nodes,.rondo-nodes.$(POD_NAMESPACE)"}
            - {name: RONDO_ADMIN_PASSWORD_FILE, value: /admin/password}
            - {name: RONDO_PROVISION_FILE, value: /provision/provision.yaml}
          ports:
            - {name: http, containerPort: 7070}
            - {name: peer, containerPort: 7071}
            - {name: gossip, containerPort: 7072}
            - {name: gossip-udp, containerPort: 7072, protocol: UDP}
          # Probes need no TLS. The first two use /livez, so that a node that is waiting for its
          # peers is not restarted.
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
            # Delays a rolling update or eviction until every quorum can be met without this node.
            # It does not coordinate concurrent shutdowns, and gives up after five minutes.
            preStop:
              exec: {command: [/rondo, safe-to-stop, --wait, --timeout=5m]}
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secret, mountPath: /secret, readOnly: true}
            - {name: admin, mountPath: /admin, readOnly: true}
            - {name: provision, mountPath: /provision, readOnly: true}
      volumes:
        - name: secret
          secret: {secretName: "rondo", defaultMode: 0440}
        - name: admin
          secret: {secretName: "rondo-admin", defaultMode: 0440}
        - name: provision
          projected:
            defaultMode: 0440
            sources:
              - downwardAPI:
                  items: [{path: provision.yaml, fieldRef: {fieldPath: "metadata.annotations['rondo/provision']"}}]
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        # Without storageClassName, the default storage class is used.
        resources:
          requests: {storage: 20Gi}
