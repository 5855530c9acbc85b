{{- if .Values.backup.enabled }}
{{- $backup := .Values.backup }}
apiVersion: batch/v1
kind: CronJob
metadata: {{- include "lockcluster.metadata" (list . "-backup" "backup") | nindent 2 }}
spec:
  schedule: {{ quote $backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: 1800
      template:
        metadata:
          labels: {{- include "lockcluster.selector" (list . "backup") | nindent 12 }}
        spec:
          {{- include "lockcluster.pod" (list . 65532 65532) | nindent 10 }}
          nodeSelector: {{ toJson .Values.nodes.nodeSelector }}
          tolerations: {{ toJson .Values.nodes.tolerations }}
          automountServiceAccountToken: false
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "lockcluster.container" . | nindent 14 }}
              args: [cluster, snapshot, save, /backups, --keep={{ int $backup.keep }}, --timeout=1m]
              env:
                - {name: LOCKCLUSTER_ENDPOINTS, value: {{ include "lockcluster.endpoints" . | quote }}}
                - {{ include "lockcluster.keyEnv" . }}
              resources: {{ toJson .Values.nodes.resources }}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {{ include "lockcluster.keyMount" . }}
          volumes:
            - name: backups
              persistentVolumeClaim:
                claimName: {{ $backup.existingClaim | default (print (include "lockcluster.name" .) "-backup") | quote }}
            - {{ include "lockcluster.keyVolume" . | indent 14 | trim }}
{{- if not $backup.existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "lockcluster.metadata" (list . "-backup" "backup") | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
spec: {{- include "lockcluster.claim" $backup.storage | nindent 2 }}
{{- end }}
{{- end }}
