# The number of servers. Use an odd number: 3 servers tolerate one failure, and 5 tolerate two. You can change this while the ensemble
# runs. 0 stops the ensemble and keeps its data. Scaling down with `kubectl scale` does not remove servers from the ensemble, so run
# `zabra ensemble remove` first.
replicas: 3

# Helm detects the next two values automatically. With a tool that only renders the chart, such as Argo CD, set them before you change
# `replicas`, and also set `superSecret`.
# The number of servers that the ensemble was created with.
founders: 0
# The current number of servers. Only needed when scaling down.
replicasBefore: 0

image:
  # The repository to which you pushed the image built by packaging/build.
  repository: zabra
  # Defaults to the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The name of an existing ServiceAccount for the servers, for example one with a cloud role that may write to the archive.
serviceAccountName: ""

# Environment variables, with the same names as in the official Apache ZooKeeper image.
environment:
  ZOO_TICK_TIME: "2000"
  ZOO_INIT_LIMIT: "10"
  ZOO_SYNC_LIMIT: "5"
  ZOO_AUTOPURGE_PURGEINTERVAL: "1"
  ZOO_4LW_COMMANDS_WHITELIST: srvr, ruok, mntr

# Extra lines for zoo.cfg, such as "maxSessionTimeout=60000".
configuration: []

# The name of a Secret whose key `auth` holds digest:super:PASSWORD, the credentials for changing the ensemble's membership. If empty, Helm
# generates a Secret and keeps it across upgrades. Tools that only render the chart would generate a new password each time.
superSecret: ""

tls:
  # The name of a Secret with the keys tls-combined.pem (private key and certificate) and ca.crt, as created by cert-manager with the
  # CombinedPEM output format. If set, clients connect to port 2281, quorum traffic is encrypted, and only the servers can use port 2181.
  # docs/operate/kubernetes.md describes how to enable TLS on a running ensemble.
  secret: ""
  # A second Secret in the same format, issued by a separate CA, for quorum traffic. Without it, any client certificate is also accepted
  # as a server certificate, and only the network policy keeps clients away from the quorum and election ports.
  quorumSecret: ""

# Continuous archiving, for point-in-time restore. docs/operate/archive.md describes it.
archive:
  # s3://BUCKET/PREFIX, or file:///archive together with volumeClaim. Archiving is off if this is empty.
  url: ""
  # How far back the archive can be restored, such as 36h, 30d or forever. Defaults to 7d.
  retention: ""
  # The age public keys to which the archive is encrypted.
  recipients: []
  # The name of a Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  credentialsSecret: ""
  # The address of an S3-compatible service, and the bucket's region.
  endpoint: ""
  region: ""
  # Whether to get credentials from the cloud's metadata service instead of credentialsSecret.
  instanceCredentials: false
  # The name of a Secret whose key `signing.key` signs the archive's checkpoints. If empty, each server generates a key on its volume.
  signingKeySecret: ""
  # The name of a ReadWriteMany PersistentVolumeClaim to mount at /archive on every server.
  volumeClaim: ""

# The first two values need the Prometheus Operator.
monitoring:
  # Opens the metrics port 7000 and creates a ServiceMonitor for it.
  serviceMonitor: false
  # Creates a PrometheusRule with the alerts that docs/operate/monitoring.md lists.
  prometheusRule: false
  # Creates a ConfigMap with the Grafana dashboard, labelled for Grafana's dashboard sidecar.
  dashboard: false
  # Extra labels for these objects, such as the `release` label by which kube-prometheus-stack selects them.
  labels: {}

storage:
  size: 10Gi
  # Defaults to the cluster's default storage class.
  className: ""

resources:
  requests:
    cpu: 250m
    memory: 512Mi
  limits:
    memory: 1Gi

# "hard": two servers never share a node; "soft": they share a node only if no other node is available.
antiAffinity: hard
nodeSelector: {}
tolerations: []
clusterDomain: cluster.local
