# Refuses the deletion of Quorate's definitions, because Kubernetes would delete every cluster with them.
# It needs Kubernetes 1.30. With an older one, remove this file from kustomization.yaml.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: quorate-keep-definitions
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [apiextensions.k8s.io]
        apiVersions: ["*"]
        operations: [DELETE]
        resources: [customresourcedefinitions]
  validations:
    - expression: "!oldObject.metadata.name.endsWith('.quorate.io')"
      message: >-
        this would delete every Quorate object of this kind, and stop the clusters' members. To do that on purpose,
        first delete the ValidatingAdmissionPolicy quorate-keep-definitions. `kubectl delete -k` has just done so,
        and a second run deletes the definitions
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: quorate-keep-definitions
spec:
  policyName: quorate-keep-definitions
  validationActions: [Deny]
