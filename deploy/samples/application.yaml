# A cluster, and a login for one application.
apiVersion: quorate.io/v1alpha1
kind: QuorateCluster
metadata:
  name: kv
spec:
  replicas: 3
  clients:
    requireAuth: true
  server:
    compaction: { mode: Periodic, retention: 10m }
---
apiVersion: quorate.io/v1alpha1
kind: QuorateUser
metadata:
  name: shop
spec:
  cluster: kv
  permissions:
    - { prefix: /shop/ }
