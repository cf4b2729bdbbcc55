{{- $name := include "rondo.fullname" . -}}
{{- /* Nothing in the pod template may depend on replicas, or scaling would restart every node. */ -}}
{{- $founders := include "rondo.founders" . | fromJsonArray -}}
{{- $isSingleNode := eq (len $founders) 1 -}}
{{- $backup := .Values.backup -}}
{{- /* Unlike a ConfigMap, an annotation changes pod by pod, so a mistake stops only one node. */ -}}
{{- $annotations := merge (dict "rondo/provision" (include "rondo.provisionFile" .)) (.Values.podAnnotations | default dict) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ include "rondo.labels" . }}
spec:
  # Never use "kubectl scale": the next apply would revert it and delete pods that still own data.
  # To scale down, run "rondo leave" in the last pod, then decrease this value by one.
  replicas: {{ int .Values.replicas }}
  serviceName: {{ $name }}-nodes
  podManagementPolicy: Parallel # a node cannot become ready until its peers are running
  selector:
    matchLabels: { {{- include "rondo.selector" . -}} }
  template:
    metadata:
      labels: {{ include "rondo.labelMap" (list (include "rondo.selector" .) .Values.podLabels .Values.commonLabels) }}
      annotations: {{- toYaml $annotations | nindent 8 }}
    spec:
      # Five minutes for the preStop hook, plus 15 s for a graceful shutdown.
      terminationGracePeriodSeconds: 320
      enableServiceLinks: false
      automountServiceAccountToken: false
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.podSecurityContext }}
      securityContext: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      # Spread the pods evenly. They share a machine if there are fewer machines than pods.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.spread.zones }}
          nodeTaintsPolicy: Honor # ignore machines whose taints exclude the pod
          labelSelector:
            matchLabels: { {{- include "rondo.selector" . -}} }
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.spread.hosts }}
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: { {{- include "rondo.selector" . -}} }
      containers:
        - name: rondo
          image: {{ include "rondo.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          env:
            - {name: RONDO_CLUSTER, value: {{ include "rondo.clusterName" . | quote }}}
            {{- if not $isSingleNode }}
            - {name: RONDO_JOIN, value: {{ prepend (.Values.join | default list) (printf "%s-nodes:7072" $name) | join "," | quote }}}
            {{- end }}
            {{- with $founders }}
            - {name: RONDO_FOUNDERS, value: {{ join "," . | quote }}} # do not change this when scaling
            {{- end }}
            - {name: RONDO_SECRET_FILE, value: /secret/cluster}
            - name: RONDO_ADVERTISE
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            {{- with .Values.region }}
            - {name: RONDO_REGION, value: {{ . | quote }}}
            # Pods in other regions may have the same names, but nodes must not.
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: RONDO_NAME, value: "{{ . }}-$(POD_NAME)"}
            {{- end }}
            {{- with .Values.zone }}
            - {name: RONDO_ZONE, value: {{ . | quote }}}
            {{- else }}
            # Kubernetes 1.35 and later copies this label from the Node. Otherwise the zone is empty.
            - name: RONDO_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            {{- end }}
            {{- if .Values.tls.existingSecret }}
            - {name: RONDO_HTTP_CERT, value: /tls/tls.crt}
            - {name: RONDO_HTTP_KEY, value: /tls/tls.key}
            {{- end }}
            # The certificate always covers the names that end in .svc or .local. These are the shorter ones.
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: RONDO_HTTP_NAMES, value: "{{ $name }}.$(POD_NAMESPACE),{{ $name }}-live.$(POD_NAMESPACE),.{{ $name }}-nodes,.{{ $name }}-nodes.$(POD_NAMESPACE){{ range .Values.tls.hostNames }},{{ . }}{{ end }}"}
            {{- if .Values.admin.existingSecret }}
            - {name: RONDO_ADMIN_PASSWORD_FILE, value: /admin/password}
            {{- end }}
            - {name: RONDO_PROVISION_FILE, value: /provision/provision.yaml}
            {{- if $backup.enabled }}
            {{- include "rondo.backupEnv" . | nindent 12 }}
            {{- end }}
            {{- range $setting, $value := .Values.settings }}
            {{- if not (kindIs "invalid" $value) }}
            {{- /* toJson, because "quote" would write a large number with an exponent. */}}
            - {name: RONDO_{{ $setting | upper | replace "-" "_" }}, value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}}
            {{- end }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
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
          {{- /* A single node is never safe to stop, so the hook would only delay it. */}}
          {{- if not $isSingleNode }}
          lifecycle:
            # Delays a rolling update or eviction until every quorum can be met without this node.
            # It does not coordinate concurrent shutdowns, and gives up after five minutes.
            preStop:
              exec: {command: [/rondo, safe-to-stop, --wait, --timeout=5m]}
          {{- end }}
          {{- with .Values.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secret, mountPath: /secret, readOnly: true}
            {{- if .Values.tls.existingSecret }}
            - {name: tls, mountPath: /tls, readOnly: true}
            {{- end }}
            {{- if .Values.admin.existingSecret }}
            - {name: admin, mountPath: /admin, readOnly: true}
            {{- end }}
            - {name: provision, mountPath: /provision, readOnly: true}
            {{- if and $backup.enabled $backup.existingClaim }}
            - {name: backup, mountPath: /backup}
            {{- end }}
            {{- if and $backup.enabled $backup.identitySecret }}
            - {name: backup-identity, mountPath: /backup-identity, readOnly: true}
            {{- end }}
            {{- if and $backup.enabled $backup.s3.caConfigMap }}
            - {name: s3, mountPath: /s3, readOnly: true}
            {{- end }}
      volumes:
        - name: secret
          secret: {secretName: {{ include "rondo.secretName" . | quote }}, defaultMode: 0440}
        {{- with .Values.tls.existingSecret }}
        - name: tls
          secret: {secretName: {{ . | quote }}, defaultMode: 0440}
        {{- end }}
        {{- with .Values.admin.existingSecret }}
        - name: admin
          secret: {secretName: {{ . | quote }}, defaultMode: 0440}
        {{- end }}
        - name: provision
          projected:
            defaultMode: 0440
            sources:
              - downwardAPI:
                  items: [{path: provision.yaml, fieldRef: {fieldPath: "metadata.annotations['rondo/provision']"}}]
              {{- range $user, $_ := .Values.provision.users }}
              - secret: {name: {{ .existingSecret | quote }}, items: [{key: password, path: {{ printf "passwords/%s" $user | quote }}}]}
              {{- end }}
        {{- with and $backup.enabled $backup.existingClaim }}
        - name: backup
          persistentVolumeClaim: {claimName: {{ . | quote }}}
        {{- end }}
        {{- with and $backup.enabled $backup.identitySecret }}
        - name: backup-identity
          secret: {secretName: {{ . | quote }}, defaultMode: 0440}
        {{- end }}
        {{- with and $backup.enabled $backup.s3.caConfigMap }}
        - name: s3
          configMap: {name: {{ . | quote }}}
        {{- end }}
  {{- /* Claim templates are immutable, so they get no labels that an upgrade could change. */}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- else }}
        # Without storageClassName, the default storage class is used.
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
