{{- if .Values.prometheusRule.enabled -}}
{{- /*
files/rules.yaml assumes that Prometheus scrapes only one cluster. Every metric in an expression
therefore gets the labels of this release, so that another one can neither raise nor hide an alert.
*/ -}}
{{- $name := include "rondo.fullname" . -}}
{{- $matchers := printf "namespace=%q,statefulset=%q" .Release.Namespace $name -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ include "rondo.labelMap" (list (include "rondo.selector" .) .Values.prometheusRule.labels .Values.commonLabels) }}
spec:
  groups:
    {{- range (.Files.Get "files/rules.yaml" | fromYaml).groups }}
    - name: {{ .name }}
      rules:
        {{- range .rules }}
        {{- if not (has .alert ($.Values.prometheusRule.disabledAlerts | default list)) }}
        {{- $expr := regexReplaceAll "\\b(up|rondo_\\w+)\\{" .expr (printf "${1}{%s," $matchers) }}
        {{- $expr = regexReplaceAll "\\b(up|rondo_\\w+)([^\\w{]|$)" $expr (printf "${1}{%s}${2}" $matchers) }}
        {{- $labels := merge (dict "namespace" $.Release.Namespace "statefulset" $name) .labels }}
        {{- list (merge (dict "expr" $expr "labels" $labels) .) | toYaml | nindent 8 }}
        {{- end }}
        {{- end }}
    {{- end }}
{{- end }}
