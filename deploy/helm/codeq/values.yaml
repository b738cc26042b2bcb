# docs/operate/kubernetes.md describes the chart.

image:
  repository: codeq
  # Default: the appVersion of the chart, so that an upgrade of the chart upgrades the server.
  tag: ""
  # For example sha256:0123…. It takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent

# For example [{ name: registry }].
imagePullSecrets: []

# Number of pods. Each pod is a node with its own volume. Use an odd number.
# Follow the manual to lower it. 0 stops the cluster and keeps its data.
replicas: 3

guard:
  # Let Kubernetes 1.30 or later refuse changes of the StatefulSet that endanger the majority, from any tool.
  # Installing the policy requires rights beyond the namespace. Without it, only `helm upgrade` checks `replicas`.
  admissionPolicy: false

# The pods that create the cluster: all (at most 9), or their number. Further pods join the cluster. With fewer than
# `replicas`, two groups of pods can each begin to create one.
# With 0, pods only join. `helm upgrade` uses 0 once the cluster has formed; with `helm template`, set it yourself then.
founders: all

# Number of shards. It cannot be changed after the cluster has formed.
shards: 1

# The data volume of each pod. Kubernetes refuses to change these values in an upgrade.
storage:
  size: 10Gi
  # Default: the default storage class of the Kubernetes cluster.
  className: ""

# Name of a Secret whose keys are environment variables: CODEQ_AUTH_PRODUCER_PROVIDER, CODEQ_AUTH_PRODUCER_CONFIG,
# CODEQ_AUTH_WORKER_PROVIDER, CODEQ_AUTH_WORKER_CONFIG, CODEQ_CLUSTER_SECRET. Required: pods do not start without it.
# The ServiceMonitor sends the token in its key METRICS_TOKEN. `codeq credentials create --format kubernetes` writes all keys.
secretName: codeq

# Name of a Secret whose key `tokens` is the file of cluster tokens.
tokensSecretName: ""

# Certificates come from Secrets with the keys tls.crt and tls.key. Name an existing Secret, or an issuer of
# cert-manager, for example issuerRef: { name: codeq, kind: Issuer }. With both, cert-manager fills the named Secret.
tls:
  # HTTPS for clients.
  http:
    secretName: ""
    issuerRef: {}
    # Names for cert-manager, in addition to those of the service and the pods.
    dnsNames: []
    # Name of a Secret with the key ca.crt. Every client then needs a certificate from that authority.
    clientCaSecretName: ""
  # Connections between nodes. The Secret also needs ca.crt, and the certificate the names of all pods.
  # Every certificate that this authority issues for servers and clients can join the cluster.
  peers:
    secretName: ""
    issuerRef: {}
    # The Secret has POD.crt and POD.key for each pod instead, as `codeq tls init` writes them.
    perPod: false

backup:
  # Automatic backups, which the leader writes.
  # A volume that all pods can write, for example { persistentVolumeClaim: { claimName: codeq-backups } }.
  volume: {}
  # Default: those of the server.
  interval: ""
  keep: ""
  # A CronJob that saves and verifies a backup, encrypts it with age and uploads it with rclone.
  upload:
    # For example "0 * * * *". Empty: no job.
    schedule: ""
    # An image with sh, date, age and rclone.
    image: ""
    # A remote of rclone.conf and a path, for example store:backups/queue.
    destination: ""
    # Public keys of age. Each of their private keys decrypts the backups.
    recipients: []
    # Name of a Secret with the keys rclone.conf and token, which needs the cluster role operator.
    # With HTTPS it also needs ca.crt, and with client certificates tls.crt and tls.key.
    secretName: ""
    # Space for two copies of a backup, one of them not encrypted. Either emptyDir, the default, or ephemeral.
    volume: {}
    # A job that takes longer fails, so that it does not block the next ones.
    deadlineSeconds: 10800
    resources: {}

recovery:
  # With replicas: 0, prepares a job that converts this claim, such as data-queue-codeq-1, into a new cluster.
  claim: ""

# Additional environment variables, by name; see `codeq config template`. They replace those that the chart sets.
# A value is a text, a number, a boolean or { valueFrom: … }.
env:
  # For clients of codeQ: codeq.
  CODEQ_HTTP_DIALECT: native

# The server refuses a secret in a file that all users can read, so give such a volume defaultMode: 0440.
extraVolumes: []
extraVolumeMounts: []

# The server takes its memory budget from the limit.
resources:
  requests: { cpu: 500m, memory: 512Mi }
  limits: { memory: 2Gi }

service:
  type: ClusterIP
  # HTTP and gRPC.
  port: 8080
  # The same server port, declared as HTTP/2 for gateways and service meshes. 0 removes it.
  grpcPort: 50051
  annotations: {}

serviceMonitor:
  enabled: false
  labels: {}
  # Fields that the endpoint gets in addition or instead, for example interval, authorization or tlsConfig.
  endpoint: {}

# Whether pods must be on different machines, and evenly in zones: preferred or required.
spread:
  nodes: preferred
  zones: preferred

podDisruptionBudget:
  enabled: true
  # The chart refuses more than one if the remaining pods are no majority.
  maxUnavailable: 1

podAnnotations: {}
podLabels: {}
nodeSelector: {}
nodeAffinity: {}
tolerations: []
priorityClassName: ""
serviceAccountName: ""

# Must exceed drainDelay, drainTimeout and the time of the last checkpoint together.
terminationGracePeriodSeconds: 30

# These replace the chart's security contexts, which meet the Pod Security Standard "restricted" as user 65532.
podSecurityContext: {}
securityContext: {}
