{{- if not .Values.existingKeySecret }}
{{ include "lockcluster.secret" (list . "-key" "cluster.key" "lockcluster-key-" "node") }}
{{- end }}
{{- if and .Values.atlantis.enabled (not .Values.atlantis.existingTokenSecret) }}
---
{{ include "lockcluster.secret" (list . "-agent-token" "token" "lockcluster-token-" "atlantis") }}
{{- end }}
