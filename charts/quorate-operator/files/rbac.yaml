# In each namespace with clusters.
clusters:
  # the clusters that users ask for, which get a finalizer if their volumes are to go with them
  - apiGroups: ["quorate.io"]
    resources: [quorateclusters]
    verbs: [get, list, patch, watch]
  # what became of them
  - apiGroups: ["quorate.io"]
    resources: [quorateclusters/status]
    verbs: [patch]
  # a namespace that is being deleted must not wait for a finalizer
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
  # the members, also those of the chart; deleted only with their cluster, or to change the template of the claims
  - apiGroups: ["apps"]
    resources: [statefulsets]
    verbs: [create, delete, get, list, patch, watch]
  # rollouts restart members one at a time
  - apiGroups: [""]
    resources: [pods]
    verbs: [delete, list, watch]
  # volumes of removed members, lost volumes that are replaced, volumes that grow, and their protection from pruning
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [delete, list, patch]
  # binds new members to the cluster; only a dashboard that is turned off is deleted
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create, delete, get, patch]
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
  # the declared backups
  - apiGroups: ["quorate.io"]
    resources: [quoratebackups]
    verbs: [get, list, watch]
  # their progress
  - apiGroups: ["quorate.io"]
    resources: [quoratebackups/status]
    verbs: [patch]
  # the declared restores, which get an annotation with the data that they may replace
  - apiGroups: ["quorate.io"]
    resources: [quoraterestores]
    verbs: [list, patch, watch]
  # their progress
  - apiGroups: ["quorate.io"]
    resources: [quoraterestores/status]
    verbs: [patch]
  # the declared recoveries
  - apiGroups: ["quorate.io"]
    resources: [quoraterecoveries]
    verbs: [list, watch]
  # their progress
  - apiGroups: ["quorate.io"]
    resources: [quoraterecoveries/status]
    verbs: [patch]
  # the declared users, which get a finalizer
  - apiGroups: ["quorate.io"]
    resources: [quorateusers]
    verbs: [get, list, patch, watch]
  # their progress
  - apiGroups: ["quorate.io"]
    resources: [quorateusers/status]
    verbs: [patch]
  # continuous backups
  - apiGroups: ["apps"]
    resources: [deployments]
    verbs: [create, get, patch]
  # backups and restores; a finished Job would keep its volumes from being deleted
  - apiGroups: ["batch"]
    resources: [jobs]
    verbs: [create, delete, get, list, patch]
  # why a Job has no pod, or why its pod does not start
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  # the resources that the pods of Jobs must have
  - apiGroups: [""]
    resources: [limitranges]
    verbs: [list]
  # scheduled backups and trial restores
  - apiGroups: ["batch"]
    resources: [cronjobs]
    verbs: [create, delete, get, patch]
  # for clusters with networkPolicy.enabled
  - apiGroups: ["networking.k8s.io"]
    resources: [networkpolicies]
    verbs: [create, delete, get, patch]
  # for clusters with monitoring
  - apiGroups: ["monitoring.coreos.com"]
    resources: [podmonitors]
    verbs: [create, delete, get, patch]
  # for clusters with monitoring
  - apiGroups: ["monitoring.coreos.com"]
    resources: [prometheusrules]
    verbs: [create, delete, get, patch]
# Only in a ClusterRole. With --namespace, the controller does without them.
kubernetes:
  # whether a node, and the volume on it, is lost for good, and which nodes could take a member
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list]
  # which node a local volume is on; the reclaim policy Retain while a volume holds data that exist nowhere else
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get, list, patch]
# In the namespace of the controller.
own:
  # only one replica of the controller acts
  - apiGroups: ["coordination.k8s.io"]
    resources: [leases]
    verbs: [create, get, update]
