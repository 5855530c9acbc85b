{{- $monitoring := .Values.monitoring }}
{{- if $monitoring.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "lockcluster.metadata" (list . "" "monitoring") | nindent 2 }}
  {{- with $monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  # The headless Services, so that each pod is scraped once, ready or not.
  selector:
    matchLabels:
      app.kubernetes.io/instance: {{ quote .Release.Name }}
      lockcluster/headless: "true"
  endpoints:
    - port: https
      scheme: https
      interval: 15s
      tlsConfig: {{ $monitoring.serviceMonitor.tlsConfig | default (dict "insecureSkipVerify" true) | toJson }}
    {{- if .Values.atlantis.enabled }}
    {{- $defaults := dict "port" "atlantis" "scheme" (lower .Values.atlantis.scheme) "interval" "15s" }}
    - {{ mergeOverwrite $defaults $monitoring.serviceMonitor.atlantisEndpoint | toJson }}
    {{- end }}
{{- end }}
{{- if $monitoring.rules.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "lockcluster.metadata" (list . "" "monitoring") | nindent 2 }}
  {{- with $monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  groups:
    {{- range (.Files.Get "files/alerts.yml" | fromYaml).groups }}
    - {{ toJson . }}
    {{- else }}
    {{- fail "the chart's files/alerts.yml has no rules: run make chart" }}
    {{- end }}
{{- end }}
