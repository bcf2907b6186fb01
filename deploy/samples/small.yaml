# One member, for development. `kubectl scale quorateclusters/kv --replicas=3` makes it survive the loss of one.
apiVersion: quorate.io/v1alpha1
kind: QuorateCluster
metadata:
  name: kv
spec:
  replicas: 1
  storage:
    size: 1Gi
  # So that the store never fills the volume.
  server:
    quota: 256Mi
  resources:
    requests: { cpu: 50m, memory: 128Mi }
    limits: { memory: 256Mi }
