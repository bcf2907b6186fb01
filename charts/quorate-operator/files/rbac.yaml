# In each namespace with clusters.
clusters:
  # the clusters that users ask for
  - apiGroups: ["quorate.io"]
    resources: [quorateclusters]
    verbs: [get, list, watch]
  # what became of them
  - apiGroups: ["quorate.io"]
    resources: [quorateclusters/status]
    verbs: [patch]
  # the members, also those of the chart
  - apiGroups: ["apps"]
    resources: [statefulsets]
    verbs: [create, get, list, patch, watch]
  # rollouts restart members one at a time
  - apiGroups: [""]
    resources: [pods]
    verbs: [delete, list, watch]
  # volumes of removed members, and lost volumes that are replaced
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [delete, list, patch]
  # binds new members to the cluster
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create, get, patch]
  # addresses of members and for clients
  - apiGroups: [""]
    resources: [services]
    verbs: [create, get, patch]
  # certificates, which the controller makes and renews
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create, get, patch]
  # keeps a majority while nodes are drained
  - apiGroups: ["policy"]
    resources: [poddisruptionbudgets]
    verbs: [create, get, patch]
  # what `kubectl describe` shows
  - apiGroups: ["events.k8s.io"]
    resources: [events]
    verbs: [create]
  # for clusters with tls.mode=CertManager
  - apiGroups: ["cert-manager.io"]
    resources: [certificates]
    verbs: [create, get, patch]
  # for clusters with tls.mode=CertManager
  - apiGroups: ["cert-manager.io"]
    resources: [issuers]
    verbs: [create, get, patch]
# Only in a ClusterRole. With --namespace, the controller does without them.
kubernetes:
  # whether a node, and the volume on it, is lost for good
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list]
  # which node a local volume is on
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get]
# In the namespace of the controller.
own:
  # only one replica of the controller acts
  - apiGroups: ["coordination.k8s.io"]
    resources: [leases]
    verbs: [create, get, update]
