# Written by deploy/render from charts/quorate-operator.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate-operator
  namespace: "quorate-system"
  labels:
    app.kubernetes.io/name: quorate-operator
    app.kubernetes.io/instance: quorate-operator
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate-operator
      app.kubernetes.io/instance: quorate-operator
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: quorate-operator
  namespace: "quorate-system"
  labels:
    app.kubernetes.io/name: quorate-operator
    app.kubernetes.io/instance: quorate-operator
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: quorate-system-quorate-operator-edit
  labels:
    app.kubernetes.io/name: quorate-operator
    app.kubernetes.io/instance: quorate-operator
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [quorate.io]
    resources: [quorateclusters, quorateclusters/scale, quoratebackups, quoraterestores, quoraterecoveries, quorateusers]
    verbs:
      - create
      - delete
      - deletecollection
      - patch
      - update
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: quorate-system-quorate-operator-view
  labels:
    app.kubernetes.io/name: quorate-operator
    app.kubernetes.io/instance: quorate-operator
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [quorate.io]
    resources: [quorateclusters, quorateclusters/scale, quoratebackups, quoraterestores, quoraterecoveries, quorateusers]
    verbs:
      - get
      - list
      - watch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: quorate-system-quorate-operator
  labels:
    app.kubernetes.io/name: quorate-operator
    app.kubernetes.io/instance: quorate-operator
rules:
  - apiGroups:
    - quorate.io
    resources:
    - quorateclusters
    verbs:
    - get
    - list
    - patch
    - watch
  - apiGroups:
    - quorate.io
    resources:
    - quorateclusters/status
    verbs:
    - patch
  - apiGroups:
    - ""
    resources:
    - namespaces
    verbs:
    - get
  - apiGroups:
    - apps
    resources:
    - statefulsets
    verbs:
    - create
    - delete
    - get
    - list
    - patch
    - watch
  - apiGroups:
    - ""
    resources:
    - pods
    verbs:
    - delete
    - list
    - watch
  - apiGroups:
    - ""
    resources:
    - persistentvolumeclaims
    verbs:
    - delete
    - list
    - patch
  - apiGroups:
    - ""
    resources:
    - configmaps
    verbs:
    - create
    - delete
    - get
    - patch
  - apiGroups:
    - ""
    resources:
    - services
    verbs:
    - create
    - get
    - patch
  - apiGroups:
    - ""
    resources:
    - secrets
    verbs:
    - create
    - get
    - patch
  - apiGroups:
    - policy
    resources:
    - poddisruptionbudgets
    verbs:
    - create
    - get
    - patch
  - apiGroups:
    - events.k8s.io
    resources:
    - events
    verbs:
    - create
  - apiGroups:
    - cert-manager.io
    resources:
    - certificates
    verbs:
    - create
    - get
    - patch
  - apiGroups:
    - cert-manager.io
    resources:
    - issuers
    verbs:
    - create
    - get
    - patch
  - apiGroups:
    - quorate.io
    resources:
    - quoratebackups
    verbs:
    - get
    - list
    - watch
  - apiGroups:
    - quorate.io
    resources:
    - quoratebackups/status
    verbs:
    - patch
  - apiGroups:
    - quorate.io
    resources:
    - quoraterestores
    verbs:
    - list
    - patch
    - watch
  - apiGroups:
    - quorate.io
    resources:
    - quoraterestores/status
    verbs:
    - patch
  - apiGroups:
    - quorate.io
    resources:
    - quoraterecoveries
    verbs:
    - list
    - watch
  - apiGroups:
    - quorate.io
    resources:
    - quoraterecoveries/status
    verbs:
    - patch
  - apiGroups:
    - quorate.io
    resources:
    - quorateusers
    verbs:
    - get
    - list
    - patch
    - watch
  - apiGroups:
    - quorate.io
    resources:
    - quorateusers/status
    verbs:
    - patch
  - apiGroups:
    - apps
    resources:
    - deployments
    verbs:
    - create
    - get
    - patch
  - apiGroups:
    - batch
    resources:
    - jobs
    verbs:
    - create
    - delete
    - get
    - list
    - patch
  - apiGroups:
    - ""
    resources:
    - events
    verbs:
    - list
  - apiGroups:
    - ""
    resources:
    - limitranges
    verbs:
    - list
  - apiGroups:
    - batch
    resources:
    - cronjobs
    verbs:
    - create
    - delete
    - get
    - patch
  - apiGroups:
    - networking.k8s.io
    resources:
    - networkpolicies
    verbs:
    - create
    - delete
    - get
    - patch
  - apiGroups:
    - monitoring.coreos.com
    resources:
    - podmonitors
    verbs:
    - create
    - delete
    - get
    - patch
  - apiGroups:
    - monitoring.coreos.com
    resources:
    - prometheusrules
    verbs:
    - create
    - delete
    - get
    - patch
  - apiGroups:
    - ""
    resources:
    - nodes
    verbs:
    - get
    - list
  - apiGroups:
    - ""
    resources:
    - persistentvolumes
    verbs:
    - get
    - list
    - patch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: quorate-system-quorate-operator
  labels:
    app.kubernetes.io/name: quorate-operator
    app.kubernetes.io/instance: quorate-operator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: quorate-system-quorate-operator
subjects:
  - kind: ServiceAccount
    name: quorate-operator
    namespace: "quorate-system"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: quorate-operator-election
  namespace: "quorate-system"
  labels:
    app.kubernetes.io/name: quorate-operator
    app.kubernetes.io/instance: quorate-operator
rules:
  - apiGroups:
    - coordination.k8s.io
    resources:
    - leases
    verbs:
    - create
    - get
    - update
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: quorate-operator-election
  namespace: "quorate-system"
  labels:
    app.kubernetes.io/name: quorate-operator
    app.kubernetes.io/instance: quorate-operator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: quorate-operator-election
subjects:
  - kind: ServiceAccount
    name: quorate-operator
    namespace: "quorate-system"
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: quorate-operator
  namespace: "quorate-system"
  labels:
    app.kubernetes.io/name: quorate-operator
    app.kubernetes.io/instance: quorate-operator
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate-operator
      app.kubernetes.io/instance: quorate-operator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate-operator
        app.kubernetes.io/instance: quorate-operator
    spec:
      serviceAccountName: quorate-operator
      automountServiceAccountToken: true
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsGroup: 65532
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: quorate-operator
              app.kubernetes.io/instance: quorate-operator
      containers:
        - name: controller
          image: "quorate-controller:0.5.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          args:
            - "--image=quorate:0.5.0"
            - --cluster-domain=cluster.local
            - --listen=0.0.0.0:8080
            - --log-level=info
          ports:
            - { name: metrics, containerPort: 8080 }
          livenessProbe:
            httpGet: { path: /healthz, port: metrics }
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            timeoutSeconds: 5
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 20m
              memory: 64Mi
---
# Lets users who may edit or view a namespace do the same with its clusters.
