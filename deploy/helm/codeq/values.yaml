image:
  repository: codeq
  tag: latest
  pullPolicy: IfNotPresent

# Number of pods. Each pod is a node with its own volume. Use an odd number.
replicas: 3

# Number of founding nodes. Do not change it later. Additional pods join the cluster.
founders: 3

# Number of shards. It cannot be changed after the cluster has formed.
shards: 1

storage:
  size: 10Gi
  # Default: the default storage class of the Kubernetes cluster.
  className: ""

# Name of a Secret whose keys are environment variables: CODEQ_AUTH_PRODUCER_PROVIDER, CODEQ_AUTH_PRODUCER_CONFIG,
# CODEQ_AUTH_WORKER_PROVIDER, CODEQ_AUTH_WORKER_CONFIG, CODEQ_CLUSTER_SECRET. Required: pods do not start without it.
secretName: codeq

# Additional environment variables, by name; see `codeq config template`.
env:
  # For clients of codeQ: codeq.
  CODEQ_HTTP_DIALECT: native

resources:
  requests: { cpu: 500m, memory: 512Mi }
  limits: { memory: 2Gi }

service:
  type: ClusterIP
  port: 8080

serviceMonitor:
  enabled: false

nodeSelector: {}
tolerations: []
