# The definitions of Quorate's objects. Apply them before the controller.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [crds.yaml, protection.yaml]
