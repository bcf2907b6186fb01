# The controller, for the clusters of all namespaces.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [namespace.yaml, operator.yaml]
images:
  - name: quorate-controller
    newName: quorate-controller # REGISTRY/quorate-controller
