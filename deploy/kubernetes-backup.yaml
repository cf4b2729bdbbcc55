# Nightly backup to S3 of the cluster in kubernetes.yaml. Set the image, the S3 location and its
# region below. The job needs a user with read access to all buckets, the cluster's CA certificate,
# and S3 credentials:
#
#   mkdir -m 700 access     # use files, because other local users can see command arguments
#   printf %s backup > access/username
#   kubectl exec rondo-0 -- /rondo user add backup --read '*' > access/password
#   kubectl exec rondo-0 -- /rondo ca > access/ca.crt
#   (write the S3 key to access/AWS_ACCESS_KEY_ID and access/AWS_SECRET_ACCESS_KEY, without a newline)
#   kubectl create secret generic rondo-backup --from-file=access && rm -r access
#   kubectl apply -f kubernetes-backup.yaml
#   kubectl create job --from=cronjob/rondo-backup first-backup     # run it once now, as a test
#
# To encrypt, add --encrypt-to=age1... to the command. To include users, add --users (requires admin).
#
# Generated from the Helm chart by "make manifests". Make your changes in a copy.

apiVersion: batch/v1
kind: CronJob
metadata:
  name: rondo-backup
  labels: {app.kubernetes.io/name: rondo-backup, app.kubernetes.io/instance: "rondo"}
spec:
  schedule: "0 2 * * *"
  timeZone: "Etc/UTC"
  concurrencyPolicy: Forbid # only one backup may write to a location at a time
  startingDeadlineSeconds: 3600
  jobTemplate:
    spec:
      activeDeadlineSeconds: 72000 # a hung job must not block the next night's backup
      backoffLimit: 3 # a retry reuses the unencrypted files that the failed attempt wrote
      template:
        metadata:
          labels: {app.kubernetes.io/name: rondo-backup, app.kubernetes.io/instance: "rondo"}
        spec:
          restartPolicy: Never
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
          containers:
            - name: backup
              image: "rondo:0.1.0" # the same version as the nodes
              imagePullPolicy: IfNotPresent
              command:
                - /rondo
                - backup
                - "s3://my-bucket/rondo"
                - --keep=24h,7d,12w
              env:
                - {name: RONDO_NODE, value: "https://rondo:7070"}
                - name: RONDO_USER
                  valueFrom: {secretKeyRef: {name: "rondo-backup", key: username}}
                - {name: RONDO_PASSWORD_FILE, value: /access/password}
                # The output of "rondo ca". It also works if the nodes have a certificate of yours.
                - {name: RONDO_CA, value: /access/ca.crt}
                - {name: AWS_REGION, value: "eu-central-1"}
                - name: AWS_ACCESS_KEY_ID
                  valueFrom: {secretKeyRef: {name: "rondo-backup", key: AWS_ACCESS_KEY_ID}}
                - name: AWS_SECRET_ACCESS_KEY
                  valueFrom: {secretKeyRef: {name: "rondo-backup", key: AWS_SECRET_ACCESS_KEY}}
              resources:
                limits:
                  memory: 1Gi
                requests:
                  cpu: 100m
                  memory: 256Mi
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: access, mountPath: /access, readOnly: true}
          volumes:
            - name: access
              secret: {secretName: "rondo-backup", defaultMode: 0440}
