{{- /*
Compares the values with the running StatefulSet, refuses changes that would harm the cluster, and
renders nothing. "lookup" finds nothing in "helm template", and "helm rollback" renders no templates,
so neither is checked.
*/ -}}
{{- $name := include "rondo.fullname" . }}
{{- $namespace := .Release.Namespace }}
{{- range $live := (lookup "apps/v1" "StatefulSet" $namespace "").items }}
{{- $selector := $live.spec.selector.matchLabels | default dict }}
{{- if and (eq (get $selector "app.kubernetes.io/name") $.Chart.Name) (eq (get $selector "app.kubernetes.io/instance") $.Release.Name) }}

  {{- if ne $live.metadata.name $name }}
    {{- fail (printf "renaming the StatefulSet to %s would replace the cluster with an empty one: set fullnameOverride=%s" $name $live.metadata.name) }}
  {{- end }}

  {{- range $ordinal := untilStep (int $.Values.replicas) (int $live.spec.replicas) 1 | reverse }}
    {{- $pod := printf "%s-%d" $name $ordinal }}
    {{- if not (has $pod ($.Values.decommissioned | default list)) }}
      {{- fail (printf "replicas=%d would delete the pod %s, which may own data: set replicas=%d, or run \"kubectl exec -n %s %s -- /rondo leave --yes\" and then add %s to decommissioned" (int $.Values.replicas) $pod (add1 $ordinal) $namespace $pod $pod) }}
    {{- end }}
  {{- end }}

  {{- $claim := (first $live.spec.volumeClaimTemplates).spec }}
  {{- $size := $claim.resources.requests.storage }}
  {{- if ne (include "rondo.normalizedSize" $size) (include "rondo.normalizedSize" $.Values.storage.size) }}
    {{- fail (printf "Kubernetes cannot change the volume size of a StatefulSet: set storage.size=%s, or enlarge each PersistentVolumeClaim, run \"kubectl delete statefulset -n %s %s --cascade=orphan\", and upgrade again" $size $namespace $name) }}
  {{- end }}
  {{- $class := $claim.storageClassName | default "" }}
  {{- if ne $class ($.Values.storage.className | default "") }}
    {{- fail (printf "Kubernetes cannot change the storage class of a StatefulSet: set storage.className=%q, or run \"kubectl delete statefulset -n %s %s --cascade=orphan\" and upgrade again, which affects only new volumes" $class $namespace $name) }}
  {{- end }}

  {{- $env := dict }}
  {{- range (first $live.spec.template.spec.containers).env }}
    {{- $_ := set $env .name .value }}
  {{- end }}
  {{- if ne (get $env "RONDO_CLUSTER") (include "rondo.clusterName" $) }}
    {{- fail (printf "a restarted node with another cluster name could not reach the others: set clusterName=%q" (get $env "RONDO_CLUSTER")) }}
  {{- end }}
  {{- if ne (get $env "RONDO_REGION") ($.Values.region | default "") }}
    {{- fail (printf "a node cannot change its region: set region=%q, and install another release for the new region" (get $env "RONDO_REGION")) }}
  {{- end }}

  {{- $old := list }}
  {{- range $live.spec.template.spec.volumes }}
    {{- if eq .name "secret" }}
      {{- $old = lookup "v1" "Secret" $namespace .secret.secretName | dig "data" "cluster" "" | b64dec }}
      {{- $old = regexFindAll "\\S+" (lower $old) -1 }}
    {{- end }}
  {{- end }}
  {{- $new := $.Values.secret.value | default "" }}
  {{- with $.Values.secret.existingSecret }}
    {{- $new = lookup "v1" "Secret" $namespace . | dig "data" "cluster" "" | b64dec }}
  {{- end }}
  {{- $new = regexFindAll "\\S+" (lower $new) -1 }}
  {{- /* A node uses its first secret and accepts all, so old and new nodes must accept each other's first. */}}
  {{- if and $old (not (and (has (first $old) $new) (has (first $new) $old))) }}
    {{- fail "the cluster secret is missing or differs from the one in use, so the nodes would reject each other: give the current secret, or rotate it in three upgrades (add the new secret as a second line, swap the lines, remove the old secret)" }}
  {{- end }}

{{- end }}
{{- end }}
