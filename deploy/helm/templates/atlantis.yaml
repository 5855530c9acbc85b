{{- if .Values.atlantis.enabled }}
{{- $name := include "lockcluster.name" . }}
{{- $atlantis := .Values.atlantis }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "lockcluster.metadata" (list . "-atlantis" "atlantis") | nindent 2 }}
spec:
  replicas: {{ $atlantis.replicas }}
  serviceName: {{ $name }}-agents
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "lockcluster.selector" (list . "atlantis") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "lockcluster.selector" (list . "atlantis") | nindent 8 }}
      annotations: {{ toJson $atlantis.podAnnotations }}
    spec:
      {{- /* The user and group "atlantis" of the official image. */}}
      {{- include "lockcluster.pod" (list . 100 1000) | nindent 6 }}
      {{- include "lockcluster.placement" (list . $atlantis "atlantis") | nindent 6 }}
      {{- with $atlantis.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- else }}
      automountServiceAccountToken: false
      {{- end }}
      terminationGracePeriodSeconds: {{ add $atlantis.stopTimeoutSeconds 60 }}
      initContainers:
        # Only this container mounts the cluster key: Atlantis runs code from pull requests.
        - name: agent-init
          {{- include "lockcluster.container" . | nindent 10 }}
          args: [agent-init, /lockcluster, --timeout=2m]
          env:
            - {name: LOCKCLUSTER_ENDPOINTS, value: {{ include "lockcluster.endpoints" . | quote }}}
            - {name: LOCKCLUSTER_TOKEN_FILE, value: /etc/lockcluster-agent/token}
            - {{ include "lockcluster.keyEnv" . }}
          resources: {{ toJson $atlantis.resources }}
          volumeMounts:
            - {name: agent, mountPath: /lockcluster}
            - {name: token, mountPath: /etc/lockcluster-agent, readOnly: true}
            - {{ include "lockcluster.keyMount" . }}
      containers:
        - name: atlantis
          image: {{ print $atlantis.image.repository ":" $atlantis.image.tag | quote }}
          imagePullPolicy: {{ $atlantis.image.pullPolicy }}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          # The image's entrypoint executes this.
          {{- $agent := list "/lockcluster/lockcluster" "agent" "--listen=:4141" (printf "--stop-timeout=%ds" (int $atlantis.stopTimeoutSeconds)) }}
          args: {{ concat $agent $atlantis.agentArgs (list "--" "atlantis" "server") $atlantis.args | toJson }}
          env:
            - {name: LOCKCLUSTER_ENDPOINTS, value: {{ include "lockcluster.endpoints" . | quote }}}
            - {name: LOCKCLUSTER_TOKEN_FILE, value: /etc/lockcluster-agent/token}
            - {name: LOCKCLUSTER_CA_FILE, value: /lockcluster/ca.pem}
            - {name: ATLANTIS_DATA_DIR, value: /atlantis-data}
            {{- range $atlantis.env }}
            - {{ toJson . }}
            {{- end }}
          envFrom: {{ toJson $atlantis.envFrom }}
          ports:
            - {name: atlantis, containerPort: 4141}
          # The agent responds once it has joined the cluster and Atlantis has started, which may download Terraform.
          startupProbe:
            httpGet: {path: /healthz, port: atlantis, scheme: {{ $atlantis.scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 450
          livenessProbe:
            httpGet: {path: /healthz, port: atlantis, scheme: {{ $atlantis.scheme }}}
            timeoutSeconds: 10
            failureThreshold: 12
          readinessProbe:
            httpGet: {path: /readyz, port: atlantis, scheme: {{ $atlantis.scheme }}}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 2
          resources: {{ toJson $atlantis.resources }}
          volumeMounts:
            - {name: data, mountPath: /atlantis-data}
            - {name: agent, mountPath: /lockcluster, readOnly: true}
            - {name: token, mountPath: /etc/lockcluster-agent, readOnly: true}
            {{- range $atlantis.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - {name: agent, emptyDir: {}}
        - name: token
          secret:
            secretName: {{ $atlantis.existingTokenSecret | default (print $name "-agent-token") | quote }}
            items: [{key: token, path: token}]
            defaultMode: 288  # 0440
        - {{ include "lockcluster.keyVolume" . | indent 10 | trim }}
        {{- range $atlantis.volumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {{- include "lockcluster.claim" $atlantis.storage | nindent 8 }}
---
# All replicas, for the StatefulSet and for Prometheus.
apiVersion: v1
kind: Service
metadata:
  {{- include "lockcluster.metadata" (list . "-agents" "atlantis") | nindent 2 }}
    lockcluster/headless: "true"
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "lockcluster.selector" (list . "atlantis") | nindent 4 }}
  ports:
    - {name: atlantis, port: 4141}
---
# The ready replicas, for the ingress.
apiVersion: v1
kind: Service
metadata: {{- include "lockcluster.metadata" (list . "-atlantis" "atlantis") | nindent 2 }}
spec:
  selector: {{- include "lockcluster.selector" (list . "atlantis") | nindent 4 }}
  ports:
    - {name: atlantis, port: 4141}
---
{{ include "lockcluster.budget" (list . "-atlantis" "atlantis") }}
{{- end }}
