# For a parent chart's `condition`. This chart does not read it.
enabled: true

# Of the parent chart's global values, this chart reads imageRegistry, imagePullSecrets and defaultStorageClass or storageClass.
global: {}

# Number of members. An upgrade applies it if it has changed, and otherwise keeps the number that `kubectl scale` has set.
replicaCount: 3

# Number of members that bootstrap the cluster. Empty: the initial replicaCount.
# Pods with a volume from an earlier installation always count as founders.
# With Argo CD, which renders charts without cluster access, set it to the initial replicaCount.
founders:

# Name of the StatefulSet, and prefix of all other names. Empty: the release name, and for a subchart RELEASE-CHART or
# RELEASE-ALIAS.
fullnameOverride: ""

# empty: the members found an empty cluster. restore: they serve nothing until a QuorateRestore has filled it.
bootstrap: empty

clients:
  # Choose it at installation. Members always use mutual TLS with each other.
  # mutualTLS: TLS with client certificates. password: TLS with passwords. plaintext: no encryption.
  mode: mutualTLS
  # Enables users and roles before the first client is served. A QuorateUser needs this. rootPassword implies it.
  requireAuth: false
  # The Secret with the password that root gets when authentication is enabled.
  rootPassword:
    secret: ""
    key: password

# The Service for clients.
service:
  type: ClusterIP
  annotations: {}

image:
  repository: quorate
  # Empty: the chart's appVersion.
  tag: ""
  # sha256:… instead of a tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local
# Set to true if pods have IPv6 addresses.
ipv6: false

# How pods are replaced after a change. Empty: keep the StatefulSet's strategy, initially RollingUpdate.
# From Kubernetes 1.37 on, the controller then changes it to OnDelete.
# RollingUpdate: Kubernetes replaces them, and Helm can wait for that.
# OnDelete: the Quorate controller replaces them, the leader last, or you delete them one by one.
updateStrategy: ""

tls:
  # job: a Job creates the certificates before the first start.
  # certManager: cert-manager creates and renews them.
  # secrets: you provide the three Secrets below, each with tls.crt, tls.key and ca.crt.
  source: job
  # Certificate lifetime for job and certManager: a number followed by h, d or y.
  lifetime: 1y
  # With source=job: cron schedule for renewing certificates in the last third of their lifetime.
  # A lifetime below 3d needs more than one run a day.
  # Empty: renew only on `helm upgrade`.
  renewSchedule: "23 4 * * *"
  secrets:
    server: ""
    peer: ""
    client: ""
  # Common name of the peer certificate. The peer port accepts no other.
  peerCommonName: quorate-peer
  # More names and addresses for the server certificate, such as those of a load balancer.
  extraHosts: []
  # With source=certManager: your issuer (name, kind, group), instead of a CA for this cluster alone. It must fill ca.crt.
  issuerRef: {}

storage:
  # The controller enlarges the volumes if their storage class allows it. Below 4Gi, the default quota is half of the size.
  size: 8Gi
  # With Argo CD, set it to the size at installation before you raise size.
  initialSize: ""
  # Fixed at installation. Empty: the default storage class.
  className: ""
  # For the claims. Fixed at installation.
  labels: {}
  annotations: {}

# Copies all v3 keys from a running etcd at installation, before the client Service is created. For example
# https://old-etcd:2379, or several comma-separated URLs.
importFrom: ""
importOptions:
  # User in the old cluster, and the Secret with its password. The default key matches Bitnami's chart.
  user: ""
  passwordSecret: ""
  passwordKey: etcd-root-password
  # Secret with ca.crt, for https. Empty: a public CA.
  caSecret: ""
  # Secret with tls.crt and tls.key, if the old cluster requires a client certificate.
  certificateSecret: ""
  # Required with importFrom. true: the old cluster rejects writes from the cutover on, so that none is lost.
  # `etcdctl alarm disarm` there undoes this. false: a rehearsal, which leaves both clusters writable.
  stopWrites: null
  # Go on although v2 keys, users or tenant limits of the old cluster stay behind.
  partial: false

# The priority of each member as the leader, by ordinal: 0 to 1000, as in [2, 2, 0]. A leader hands over to a member with a
# higher one. Members beyond the list have 1. A change restarts the members one by one.
leaderPriorities: []

# Additional node flags, such as --quota-backend-bytes=8589934592.
extraArgs: []
# Additions to the members' pods.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

resources:
  requests:
    cpu: 100m
    memory: 256Mi
  limits:
    memory: 1Gi
# Resources of the Jobs for certificates and importFrom. Empty: those of the members.
jobResources: {}

# How long a deleted pod keeps serving while the quorum depends on it, in seconds.
stopWaitSeconds: 100

# Keeps a majority running during node drains. A cluster of one or two members does not block a drain.
podDisruptionBudget:
  enabled: true

# Spreads members across zones and nodes.
spread:
  # DoNotSchedule: a pod stays pending rather than unbalance the zones. Nodes without a zone label get no members.
  zones: ScheduleAnyway
  # DoNotSchedule: a pod stays pending rather than share a node, so you need one node per member.
  nodes: ScheduleAnyway

nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
# Also for the pods of Jobs and backups.
podAnnotations: {}
podLabels: {}
# Labels for all objects, except for the claims, which get storage.labels.
commonLabels: {}
# Merged into the members' pod template, as by `kubectl patch`: for a service account, sidecars, spread constraints and the
# like. The member's container is called quorate. The pods of Jobs get the labels, annotations, security contexts, DNS settings
# and choice of nodes, and the service account unless they need rights of their own.
podTemplate: {}

podSecurityContext:
  # Leaves out the IDs and the SELinux level, because the platform assigns them, as OpenShift does.
  platformIds: false
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  # Empty: all pods share a level that follows from the namespace, because a restore mounts a member's volume.
  seLinuxOptions: {}

# Allows ingress only from members, the controller and the clients below. Needs a network plugin that enforces policies.
networkPolicy:
  enabled: false
  # The namespace of the controller. Empty: a pod with its label in any namespace.
  controllerNamespace: ""
  # NetworkPolicy peers. The default is all pods in the namespace.
  clients:
    - podSelector: {}

# For the Prometheus operator. Many installations select monitors and rules by a label.
podMonitor:
  enabled: false
  labels: {}
alerts:
  enabled: false
  labels: {}
  # Where you publish docs/runbook.md. Each alert links to its entry there.
  runbookUrl: docs/runbook.md
# A ConfigMap for Grafana's sidecar.
dashboard:
  enabled: false
  labels:
    grafana_dashboard: "1"
