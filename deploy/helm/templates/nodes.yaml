{{- $name := include "lockcluster.name" . }}
{{- $nodes := .Values.nodes }}
{{- $founders := list }}
{{- range until (int $nodes.replicas) }}
{{- $founders = append $founders (printf "%s-%d=%s-%d.%s:7000" $name . $name . (include "lockcluster.domain" $)) }}
{{- end }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "metadata" "annotations" "lockcluster/members" "" }}
{{- if and $installed (ne $installed (toString $nodes.replicas)) }}
{{- fail (printf "nodes.replicas cannot change: scaling a StatefulSet does not change the Raft membership: set it to %s" $installed) }}
{{- end }}
{{- $service := print $name "." .Release.Namespace }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "lockcluster.metadata" (list . "" "node") | nindent 2 }}
  annotations: {lockcluster/members: {{ quote $nodes.replicas }}}
spec:
  replicas: {{ $nodes.replicas }}
  serviceName: {{ $name }}-nodes
  # No node of a new cluster is ready before all run.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "lockcluster.selector" (list . "node") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "lockcluster.selector" (list . "node") | nindent 8 }}
      annotations: {{ toJson $nodes.podAnnotations }}
    spec:
      {{- include "lockcluster.pod" (list . 65532 65532) | nindent 6 }}
      {{- include "lockcluster.placement" (list . $nodes "node") | nindent 6 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30
      containers:
        - name: lockcluster
          {{- include "lockcluster.container" . | nindent 10 }}
          args: [server]
          env:
            - {name: LOCKCLUSTER_NODE_ID, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: LOCKCLUSTER_INITIAL_CLUSTER, value: {{ join "," $founders | quote }}}
            - {name: LOCKCLUSTER_DATA_DIR, value: /var/lib/lockcluster/data}
            - {name: LOCKCLUSTER_RAFT_ADDR, value: "0.0.0.0:7000"}
            - {name: LOCKCLUSTER_GRPC_ADDR, value: "0.0.0.0:7100"}
            - {name: LOCKCLUSTER_HTTP_ADDR, value: "0.0.0.0:7200"}
            - {name: LOCKCLUSTER_RESP_ADDR, value: "0.0.0.0:6379"}
            - name: LOCKCLUSTER_TLS_NAMES
              value: {{ concat (list $name $service (print $service ".svc")) $nodes.tlsNames | join "," | quote }}
            - {{ include "lockcluster.keyEnv" . }}
            {{- if .Values.monitoring.serviceMonitor.enabled }}
            - {name: LOCKCLUSTER_OPEN_METRICS, value: "true"}
            {{- end }}
            {{- range $nodes.env }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: raft, containerPort: 7000}
            - {name: grpc, containerPort: 7100}
            - {name: https, containerPort: 7200}
            - {name: redis, containerPort: 6379}
          startupProbe:
            httpGet: {path: /livez, port: https, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /livez, port: https, scheme: HTTPS}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: https, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 5
          resources: {{ toJson $nodes.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/lockcluster}
            - {name: tmp, mountPath: /tmp}
            - {{ include "lockcluster.keyMount" . }}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {{ include "lockcluster.keyVolume" . | indent 10 | trim }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {{- include "lockcluster.claim" $nodes.storage | nindent 8 }}
---
# The nodes' stable names. They look each other up before they are ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "lockcluster.metadata" (list . "-nodes" "node") | nindent 2 }}
    lockcluster/headless: "true"
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "lockcluster.selector" (list . "node") | nindent 4 }}
  ports:
    - {name: raft, port: 7000}
    - {name: grpc, port: 7100}
    - {name: https, port: 7200}
---
# The ready nodes, for clients.
apiVersion: v1
kind: Service
metadata: {{- include "lockcluster.metadata" (list . "" "node") | nindent 2 }}
spec:
  selector: {{- include "lockcluster.selector" (list . "node") | nindent 4 }}
  ports:
    - {name: grpc, port: 7100}
    - {name: https, port: 7200}
    - {name: redis, port: 6379}
---
{{ include "lockcluster.budget" (list . "" "node") }}
