# The lockcluster image, from "make image". Both are required: no image is published.
image:
  repository: ""
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# A Secret with the cluster key under "cluster.key". Empty: the chart creates one, once.
existingKeySecret: ""

nodes:
  # 3, 5 or 7. Fixed at installation.
  replicas: 3
  storage:
    size: 2Gi
    # Empty: the default storage class.
    className: ""
  # More names for the certificates, beside those of the Service.
  tlsNames: []
  # More settings, as in a container: [{name: LOCKCLUSTER_LOG_LEVEL, value: debug}]
  env: []
  resources:
    requests: {cpu: 100m, memory: 256Mi}
  # required: never two of these pods on one machine. preferred: for test clusters.
  spread: required
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}

networkPolicy:
  enabled: true
  # More peers that may reach the nodes' gRPC, HTTP and Redis ports, as in a NetworkPolicy's "from".
  clients: []

backup:
  enabled: true
  schedule: "17 */6 * * *"
  keep: 28
  # A PersistentVolumeClaim for the backups. Empty: the chart creates one.
  existingClaim: ""
  storage:
    size: 5Gi
    className: ""

# Both need the Prometheus Operator.
monitoring:
  # Labels by which Prometheus selects the two.
  labels: {}
  serviceMonitor:
    # Also opens the nodes' /metrics to clients without a token.
    enabled: false
    # Peers that may scrape the nodes, as in a NetworkPolicy's "from".
    from:
      - namespaceSelector:
          matchLabels: {kubernetes.io/metadata.name: monitoring}
    # Empty: the certificate is not verified. No credentials are sent.
    tlsConfig: {}
    # More fields for Atlantis's endpoint, such as basicAuth.
    atlantisEndpoint: {}
  rules:
    enabled: false

atlantis:
  enabled: false
  replicas: 2
  image:
    repository: ghcr.io/runatlantis/atlantis
    # Tested version. Upstream lists security fixes in v0.49 and v0.50: see docs/ATLANTIS-VERSIONS.md.
    tag: v0.47.1
    pullPolicy: IfNotPresent
  # A Secret with the agents' token under "token". Empty: the chart creates one, once.
  existingTokenSecret: ""
  # Atlantis's settings. The agent sets its port and Redis, the chart its data directory.
  args: []
  env: []
  envFrom: []
  # More flags of "lockcluster agent".
  agentArgs: []
  # How long a running apply may take after SIGTERM. The pod's grace period is 60 s longer.
  stopTimeoutSeconds: 3600
  # HTTPS if Atlantis has --ssl-cert-file.
  scheme: HTTP
  storage:
    # For clones, providers and plans. Their copies take at most half of it.
    size: 10Gi
    className: ""
  volumes: []
  volumeMounts: []
  # For cloud credentials. Empty: the namespace's default account, without an API token.
  serviceAccountName: ""
  resources:
    requests: {cpu: 200m, memory: 512Mi}
  spread: required
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
