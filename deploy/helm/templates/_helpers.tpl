{{/* The prefix of all names. The limit leaves room for suffixes: a CronJob's or StatefulSet's name has at most 52 characters. */}}
{{- define "lockcluster.name" -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,42}$" .Release.Name) -}}
{{- fail "the release name must start with a letter and have at most 43 letters, digits and hyphens" -}}
{{- end -}}
{{- .Release.Name -}}
{{- end }}

{{/* Takes (list $ COMPONENT). */}}
{{- define "lockcluster.selector" -}}
app.kubernetes.io/name: lockcluster
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Takes (list $ NAME_SUFFIX COMPONENT). */}}
{{- define "lockcluster.metadata" -}}
name: {{ print (include "lockcluster.name" (first .)) (index . 1) | quote }}
namespace: {{ (first .).Release.Namespace | quote }}
labels:
  {{- include "lockcluster.selector" . | nindent 2 }}
  app.kubernetes.io/managed-by: {{ (first .).Release.Service }}
{{- end }}

{{/* The domain of the nodes' stable DNS names. */}}
{{- define "lockcluster.domain" -}}
{{ include "lockcluster.name" . }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "lockcluster.endpoints" -}}
{{- range $i := until (int .Values.nodes.replicas) -}}
{{ if $i }},{{ end }}{{ include "lockcluster.name" $ }}-{{ $i }}.{{ include "lockcluster.domain" $ }}:7100
{{- end -}}
{{- end }}

{{/* What all containers of the lockcluster image share. */}}
{{- define "lockcluster.container" -}}
image: {{ print .Values.image.repository ":" .Values.image.tag | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "lockcluster.keyEnv" -}}
{name: LOCKCLUSTER_CLUSTER_KEY_FILE, value: /etc/lockcluster/cluster.key}
{{- end }}

{{- define "lockcluster.keyMount" -}}
{name: key, mountPath: /etc/lockcluster, readOnly: true}
{{- end }}

{{- define "lockcluster.keyVolume" -}}
name: key
secret:
  secretName: {{ .Values.existingKeySecret | default (print (include "lockcluster.name" .) "-key") | quote }}
  items: [{key: cluster.key, path: cluster.key}]
  defaultMode: 288  # 0440
{{- end }}

{{/* What all pods share. Takes (list $ UID GID). */}}
{{- define "lockcluster.pod" -}}
# Service links would set variables such as LOCKCLUSTER_PORT and ATLANTIS_PORT, which both programs read as settings.
enableServiceLinks: false
imagePullSecrets: {{ toJson (first .).Values.imagePullSecrets }}
securityContext:
  runAsNonRoot: true
  runAsUser: {{ index . 1 }}
  runAsGroup: {{ last . }}
  fsGroup: {{ last . }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{/* Takes (list $ VALUES COMPONENT). */}}
{{- define "lockcluster.placement" -}}
{{- $values := index . 1 -}}
nodeSelector: {{ toJson $values.nodeSelector }}
tolerations: {{ toJson $values.tolerations }}
topologySpreadConstraints:
  {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
  - topologyKey: {{ . }}
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {{- include "lockcluster.selector" $ | nindent 8 }}
  {{- end }}
{{- if eq $values.spread "required" }}
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels: {{- include "lockcluster.selector" . | nindent 12 }}
{{- end }}
{{- end }}

{{/* Takes a "storage" value. */}}
{{- define "lockcluster.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: {storage: {{ quote .size }}}
{{- end }}

{{/* Takes (list $ NAME_SUFFIX COMPONENT). */}}
{{- define "lockcluster.budget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "lockcluster.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "lockcluster.selector" . | nindent 6 }}
{{- end }}

{{/* A Secret of 256 random bits that keeps its value. Takes (list $ NAME_SUFFIX FIELD PREFIX COMPONENT). */}}
{{- define "lockcluster.secret" -}}
{{- $root := first . -}}
{{- $installed := lookup "v1" "Secret" $root.Release.Namespace (print (include "lockcluster.name" $root) (index . 1)) -}}
{{- $random := randBytes 32 | replace "+" "-" | replace "/" "_" | trimSuffix "=" -}}
apiVersion: v1
kind: Secret
metadata:
  {{- include "lockcluster.metadata" . | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
# Without access to the cluster (helm template, Argo CD) each rendering has a new value. Kubernetes must reject it.
immutable: true
data:
  {{ index . 2 }}: {{ dig "data" (index . 2) (print (index . 3) $random | b64enc) $installed | quote }}
{{- end }}
