{{- /*
Refuses combinations of values that cannot work, and renders nothing. values.schema.json checks each
value by itself.
*/ -}}
{{- $name := include "rondo.fullname" . }}
{{- $replicas := int .Values.replicas }}
{{- $founders := include "rondo.founders" . | fromJsonArray | len }}

{{- /* Kubernetes appends 11 characters to the name in a label, which has at most 63. */}}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,50}[a-z0-9])?$" $name) }}
  {{- fail (printf "%q cannot be the name of the StatefulSet: choose a release name or fullnameOverride of at most 52 lowercase letters, digits and dashes that starts with a letter" $name) }}
{{- end }}
{{- if and .Values.region (gt (len (printf "%s-%s-999" .Values.region $name)) 64) }}
  {{- fail (printf "node names such as %s-%s-0 are too long: shorten region, or set fullnameOverride" .Values.region $name) }}
{{- end }}

{{- if and .Values.secret.existingSecret .Values.secret.value }}
  {{- fail "secret.existingSecret and secret.value are both set: remove one" }}
{{- end }}
{{- if not (or .Values.secret.existingSecret .Values.secret.value) }}
  {{- fail (printf "the cluster secret is missing: run \"openssl rand -hex 32 | kubectl create secret generic %s -n %s --from-file=cluster=/dev/stdin\" and set secret.existingSecret=%s, or set secret.value" $name .Release.Namespace $name) }}
{{- end }}
{{- /* Not in the schema, whose error message would print the secret. */}}
{{- if and .Values.secret.value (not (regexMatch "^([0-9A-Fa-f]{64}\\s+){1,4}$" (print .Values.secret.value "\n"))) }}
  {{- fail "secret.value is not a cluster secret: use the output of \"openssl rand -hex 32\", or up to four such lines" }}
{{- end }}

{{- if eq $replicas 2 }}
  {{- fail "two nodes lose their quorum whenever one restarts: set replicas to 1, or to at least 3" }}
{{- end }}
{{- if .Values.join }}
  {{- if eq $founders 1 }}
    {{- fail "founders=1 starts a single node that joins no other: set founders=0 to join an existing cluster, or list the names of the first nodes of all regions" }}
  {{- end }}
  {{- if not .Values.clusterName }}
    {{- fail "join needs clusterName: set it to the cluster name of the nodes to join" }}
  {{- end }}
  {{- if and .Values.networkPolicy.enabled (not .Values.networkPolicy.peers) }}
    {{- fail "the NetworkPolicy would block the nodes in join: list their addresses in networkPolicy.peers" }}
  {{- end }}
  {{- if and (gt $founders 0) (not (kindIs "slice" .Values.founders)) (not .Release.IsUpgrade) }}
    {{- fail "these pods would form a second cluster if they could not reach the nodes in join: set founders=0 to join an existing cluster, or list the names of the first nodes of all regions" }}
  {{- end }}
{{- else if eq $founders 0 }}
  {{- fail "with founders=0, the nodes wait for an existing cluster: list its gossip addresses in join, or set founders to replicas" }}
{{- else if and (eq $founders 1) (gt $replicas 1) }}
  {{- fail (printf "with founders=1, the %d pods would not look for each other: set founders=%d" $replicas $replicas) }}
{{- else if and (gt $founders $replicas) (not .Release.IsUpgrade) }}
  {{- fail (printf "a new cluster would wait for %d nodes, but replicas is %d: set founders=%d" $founders $replicas $replicas) }}
{{- end }}

{{- range .Values.decommissioned }}
  {{- if not (regexMatch (printf "^%s-[0-9]+$" $name) .) }}
    {{- fail (printf "decommissioned lists %s, which is not a pod of this release: use names such as %s-%d" . $name $replicas) }}
  {{- end }}
  {{- /* A leftover entry would approve the next decrease in advance. */}}
  {{- if lt (regexFind "[0-9]+$" . | atoi) $replicas }}
    {{- fail (printf "decommissioned lists %s, which runs with replicas=%d: decrease replicas, or remove the entry and delete the PersistentVolumeClaim data-%s" . $replicas .) }}
  {{- end }}
{{- end }}

{{- $valueFor := dict "cluster" "clusterName" "founders" "founders" "join" "join" "region" "region" "zone" "zone" "secret-file" "secret" "http-cert" "tls.existingSecret" "http-key" "tls.existingSecret" "http-names" "tls.hostNames" "admin-password-file" "admin.existingSecret" "provision-file" "provision" }}
{{- range $setting, $value := .Values.settings }}
  {{- if hasKey $valueFor $setting }}
    {{- fail (printf "the chart sets settings.%s itself: use the value %s instead" $setting (get $valueFor $setting)) }}
  {{- end }}
  {{- if hasPrefix "backup-" $setting }}
    {{- fail (printf "the chart sets settings.%s itself: use the values under backup instead" $setting) }}
  {{- end }}
  {{- if has $setting (list "data" "name" "http" "peer" "gossip" "advertise") }}
    {{- fail (printf "the pods depend on the chart's own settings.%s: remove it" $setting) }}
  {{- end }}
  {{- if and (kindIs "bool" $value) (not (has $setting (list "auto-join" "backup-consistent" "backup-users" "encrypted-disks" "insecure" "plain-http"))) }}
    {{- fail (printf "settings.%s is not a boolean, but YAML reads off as false: put the value in quotes" $setting) }}
  {{- end }}
{{- end }}
{{- range .Values.extraEnv }}
  {{- if hasPrefix "RONDO_" .name }}
    {{- fail (printf "extraEnv sets %s: use settings instead, which checks the name" .name) }}
  {{- end }}
{{- end }}

{{- range list .Values.commonLabels .Values.podLabels .Values.podMonitor.labels .Values.prometheusRule.labels }}
  {{- range $label, $_ := . }}
    {{- if has $label (list "app.kubernetes.io/name" "app.kubernetes.io/instance") }}
      {{- fail (printf "the chart selects its pods by the label %s: remove it from your labels" $label) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- with .Values.networkPolicy }}
  {{- if and (not .enabled) (or .clients .prometheus .peers) }}
    {{- fail "networkPolicy lists sources, but would restrict nothing: set networkPolicy.enabled=true, or remove them" }}
  {{- end }}
  {{- if and .prometheus (not .clients) }}
    {{- fail "metrics are served on the client port, which is open to all: set networkPolicy.clients, or remove networkPolicy.prometheus" }}
  {{- end }}
  {{- if and .clients $.Values.podMonitor.enabled (not .prometheus) }}
    {{- fail "networkPolicy.clients would block Prometheus: list its pods in networkPolicy.prometheus" }}
  {{- end }}
{{- end }}

{{- if and .Values.podMonitor.enabled (not .Values.podMonitor.existingSecret) }}
  {{- fail "Prometheus needs a user: set podMonitor.existingSecret to a Secret with the keys username, password and ca.crt, which you can create after the installation" }}
{{- end }}
{{- if and .Values.prometheusRule.enabled (not .Values.podMonitor.enabled) }}
  {{- fail "the alerts use the labels that the PodMonitor adds: set podMonitor.enabled=true" }}
{{- end }}
{{- range .Values.prometheusRule.disabledAlerts }}
  {{- if not (contains (printf "- alert: %s\n" .) ($.Files.Get "files/rules.yaml")) }}
    {{- fail (printf "prometheusRule.disabledAlerts lists %s, which does not exist: use a name from files/rules.yaml in the chart" .) }}
  {{- end }}
{{- end }}

{{- if .Values.backup.enabled }}
{{- with .Values.backup }}
  {{- if not (or .s3.url .existingClaim) }}
    {{- fail "backups need a location: set backup.s3.url or backup.existingClaim" }}
  {{- end }}
  {{- if .time }}
    {{- $units := dict "s" 1 "m" 60 "h" 3600 "d" 86400 }}
    {{- $seconds := 0 }}
    {{- range regexFindAll "[0-9]+[smhd]" .interval -1 }}
      {{- $seconds = add $seconds (mul (atoi (trimAll "smhd" .)) (get $units (trunc -1 .))) }}
    {{- end }}
    {{- if or (not $seconds) (and (mod 86400 $seconds) (mod $seconds 86400)) }}
      {{- fail "backup.time needs a backup.interval that divides a day or is a number of days, such as 6h, 24h or 7d" }}
    {{- end }}
  {{- end }}
  {{- if and .existingClaim (compact (values .s3)) }}
    {{- fail "backup.existingClaim and backup.s3 are both set: remove one" }}
  {{- end }}
{{- end }}
{{- end }}
