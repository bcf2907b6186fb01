# One member in each of two sites, and one in a third site that leads only until another has caught up.
# charts/quorate/README.md tells how to find the ordinal in the third site. Here it is 2.
apiVersion: quorate.io/v1alpha1
kind: QuorateCluster
metadata:
  name: kv
spec:
  replicas: 3
  server:
    leaderPriorities: [1, 1, 0]
  placement:
    affinity:
      podAntiAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          - topologyKey: topology.kubernetes.io/zone
            labelSelector:
              matchLabels: { app.kubernetes.io/name: quorate, app.kubernetes.io/instance: kv }
