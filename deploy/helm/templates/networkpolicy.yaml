{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "lockcluster.metadata" (list . "" "node") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "lockcluster.selector" (list . "node") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7000}]
      from:
        - podSelector:
            matchLabels: {{- include "lockcluster.selector" (list . "node") | nindent 14 }}
    - ports: [{port: 7100}, {port: 7200}, {port: 6379}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: lockcluster
              app.kubernetes.io/instance: {{ quote .Release.Name }}
        {{- range .Values.networkPolicy.clients }}
        - {{ toJson . }}
        {{- end }}
    {{- /* An empty "from" would admit everybody. */}}
    {{- if and .Values.monitoring.serviceMonitor.enabled .Values.monitoring.serviceMonitor.from }}
    - ports: [{port: 7200}]
      from: {{ toJson .Values.monitoring.serviceMonitor.from }}
    {{- end }}
{{- if .Values.atlantis.enabled }}
---
# Atlantis itself listens on a random port of all interfaces. Requests to it would bypass the agent.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "lockcluster.metadata" (list . "-atlantis" "atlantis") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "lockcluster.selector" (list . "atlantis") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 4141}]
{{- end }}
{{- end }}
