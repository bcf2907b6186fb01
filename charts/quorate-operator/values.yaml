# One replica is active. The other takes over within seconds if it fails.
replicaCount: 2

# Namespaces whose clusters the controller manages. Empty: all, which needs a ClusterRole that can read and write
# Secrets everywhere. With a list, the controller gets Roles in those namespaces only. They must already exist.
watchNamespaces: []

# Install the CRDs. They are kept on uninstall, because Kubernetes would otherwise delete all their objects, and with them
# the clusters. Set this to false if you install the CRDs separately.
crds:
  enabled: true

# Name of the Deployment, and prefix of all other names. Empty: the release name.
fullnameOverride: ""

image:
  repository: quorate-controller
  # Empty: the chart's appVersion.
  tag: ""
  # sha256:… instead of a tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Default image for a new QuorateCluster. Existing clusters keep theirs.
memberImage:
  repository: quorate
  # Empty: the chart's appVersion.
  tag: ""
  digest: ""

# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local
# Set to true if pods have IPv6 addresses.
ipv6: false

# debug, info, warn or error.
logLevel: info

resources:
  requests:
    cpu: 20m
    memory: 64Mi
  limits:
    memory: 256Mi

nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podAnnotations: {}
podLabels: {}

# On OpenShift, which assigns the IDs itself, set each of these to null.
podSecurityContext:
  runAsUser: 65532
  runAsGroup: 65532

# Allows ingress only to the metrics and health port. Needs a network plugin that enforces policies.
networkPolicy:
  enabled: false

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
