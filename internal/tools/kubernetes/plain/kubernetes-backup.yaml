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

secret: {existingSecret: rondo}
backup:
  enabled: true
  existingSecret: rondo-backup
  s3: {url: "s3://my-bucket/rondo", region: eu-central-1, existingSecret: rondo-backup}
