# Five members, which survive the loss of two, on fast disks and nodes of their own.
apiVersion: quorate.io/v1alpha1
kind: QuorateCluster
metadata:
  name: kv
spec:
  replicas: 5
  storage:
    size: 32Gi
    className: fast
  server:
    quota: 8Gi
    compaction: { mode: Periodic, retention: 1h }
  resources:
    requests: { cpu: "1", memory: 2Gi }
    limits: { memory: 4Gi }
  placement:
    spread: Zone
    nodeSelector: { dedicated: quorate }
    tolerations:
      - { key: dedicated, operator: Equal, value: quorate, effect: NoSchedule }
