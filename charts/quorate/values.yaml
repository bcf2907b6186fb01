# Members at the installation. Later, `kubectl scale` changes their number, and `helm upgrade` keeps it.
replicaCount: 3

# The first members, which found the cluster. Empty: as many as replicaCount at the installation.
# Pods that have a volume of an earlier installation always count among them.
# With Argo CD, which renders charts without a cluster, set it to the first replicaCount.
founders:

# Name of the StatefulSet and the beginning of all other names. Empty: the name of the release.
fullnameOverride: ""

image:
  repository: quorate
  # Empty: the version of the chart's application.
  tag: ""
  # sha256:… instead of a tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local
# For a Kubernetes cluster whose pods have IPv6 addresses.
ipv6: false

# Who replaces the pods after a change. Empty: keeps what the StatefulSet has, at first RollingUpdate.
# OnDelete: the Quorate controller does, or you delete them one by one. The controller sets this by itself.
# RollingUpdate: Kubernetes does. Set this when you have removed the controller.
updateStrategy: ""

tls:
  # job: a Job makes the certificates before the first start.
  # certManager: cert-manager makes and renews them.
  # secrets: the three Secrets below exist, each with tls.crt, tls.key and ca.crt.
  source: job
  # How long certificates of job and certManager are valid: a number and h, d or y.
  lifetime: 1y
  # With source=job: when to look for certificates that have less than a third of their lifetime left, and to renew them.
  # Empty: only at each `helm upgrade`.
  renewSchedule: "23 4 * * *"
  secrets:
    server: ""
    peer: ""
    client: ""
  # Common name of the certificates between members. The peer port accepts no others.
  peerCommonName: quorate-peer

# Both are fixed at the installation.
storage:
  size: 8Gi
  # Empty: the default class.
  className: ""

# Copies all keys of a running etcd at the installation, before clients find the new cluster. For example
# https://old-etcd:2379, or several URLs, separated by commas.
importFrom: ""
importOptions:
  # User of the old cluster, and the Secret that has the password. The key is that of Bitnami's chart.
  user: ""
  passwordSecret: ""
  passwordKey: etcd-root-password
  # Secret with ca.crt, for https. Empty: a public CA.
  caSecret: ""
  # Secret with tls.crt and tls.key, if the old cluster asks for a certificate.
  certificateSecret: ""
  # The old cluster refuses writes from then on, so that none is lost. `etcdctl alarm disarm` there undoes it.
  stopWrites: false

# More flags of the node, such as --quota-backend-bytes=8589934592.
extraArgs: []

resources:
  requests:
    cpu: 100m
    memory: 256Mi
  limits:
    memory: 1Gi

# How long a member that is deleted goes on serving while the others would lose their quorum without it, in seconds.
stopWaitSeconds: 100

# Keeps a majority of the members while nodes are drained. One or two members don't hold up a drain.
podDisruptionBudget:
  enabled: true

# Members avoid a zone and a node that have one already.
spread:
  # DoNotSchedule: a member waits unless the zones stay even. Nodes without a zone label get no members.
  zones: ScheduleAnyway
  # DoNotSchedule: a member waits rather than share a node, so you need a node for each.
  nodes: ScheduleAnyway

nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podAnnotations: {}
podLabels: {}

# On OpenShift, which chooses the ids itself, set all three to null.
podSecurityContext:
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532

# Admits only members, the Quorate controller, and the clients listed here. Needs a network plugin that supports it.
networkPolicy:
  enabled: false
  # Peers as in a NetworkPolicy. By default, all pods of the namespace.
  clients:
    - podSelector: {}

# For the Prometheus operator. Many installations select monitors and rules by a label.
podMonitor:
  enabled: false
  labels: {}
alerts:
  enabled: false
  labels: {}
# A ConfigMap for Grafana's sidecar.
dashboard:
  enabled: false
  labels:
    grafana_dashboard: "1"
