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

secret: {existingSecret: rondo}
admin: {existingSecret: rondo-admin}
