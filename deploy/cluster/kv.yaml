# Written by deploy/render from charts/quorate.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kv
  namespace: "default"
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: kv
spec:
  minAvailable: 2
  # A member that is not ready serves no clients, so it must not hold up the drain of its node.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: kv
---
# Renews certificates between upgrades. It may not create Secrets, so it never makes a second CA if one was deleted.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: kv-renew
  namespace: "default"
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: kv
automountServiceAccountToken: false
---
# The first members. A member reads this list only while it has no data, so a change restarts nothing.
apiVersion: v1
kind: ConfigMap
metadata:
  name: kv-founders
  namespace: "default"
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: kv
data:
  ETCD_INITIAL_CLUSTER: "kv-0=https://kv-0.kv.default.svc.cluster.local:2380,kv-1=https://kv-1.kv.default.svc.cluster.local:2380,kv-2=https://kv-2.kv.default.svc.cluster.local:2380"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: kv-renew
  namespace: "default"
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: kv
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [kv-ca, kv-server, kv-peer, kv-client]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: kv-renew
  namespace: "default"
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: kv
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: kv-renew
subjects:
  - kind: ServiceAccount
    name: kv-renew
    namespace: "default"
---
# For the members. It also has the SRV records that etcd's clients and members look for.
apiVersion: v1
kind: Service
metadata:
  name: kv
  namespace: "default"
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: kv
spec:
  clusterIP: None
  # Members must find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: kv
  ports:
    - { name: etcd-client-ssl, port: 2379, targetPort: 2379 }
    - { name: etcd-server-ssl, port: 2380, targetPort: 2380 }
---
# For clients that know one address only.
apiVersion: v1
kind: Service
metadata:
  name: kv-client
  namespace: "default"
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: kv
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: kv
  ports:
    - { name: etcd-client-ssl, port: 2379, targetPort: 2379 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kv
  namespace: "default"
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: kv
  # The controller reads them.
  annotations:
    quorate.io/founders: "3"
    quorate.io/client-secret: "kv-client"
    quorate.io/auto-update-strategy: "true"
    quorate.io/volume-bytes: "8589934592"
spec:
  replicas: 3
  serviceName: kv
  # Members need each other to start.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: kv
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: kv
        app.kubernetes.io/name: quorate
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 120
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        runAsGroup: 65532
        runAsUser: 65532
        seLinuxOptions:
          level: "s0:c238,c980"
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/instance: kv
                  app.kubernetes.io/name: quorate
              topologyKey: kubernetes.io/hostname
            weight: 100
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/instance: kv
                  app.kubernetes.io/name: quorate
              topologyKey: topology.kubernetes.io/zone
            weight: 100
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: quorate
              app.kubernetes.io/instance: kv
      containers:
        - name: quorate
          image: "quorate:0.5.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          args:
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/quorate
            - --listen-client-urls=https://0.0.0.0:2379
            - --advertise-client-urls=https://$(POD_NAME).kv.default.svc.cluster.local:2379
            - --listen-peer-urls=https://0.0.0.0:2380
            - --initial-advertise-peer-urls=https://$(POD_NAME).kv.default.svc.cluster.local:2380
            - --listen-metrics-urls=https://0.0.0.0:2381
            - --metrics-client-cert-auth=false
            - --initial-cluster-state=auto
            - --initial-cluster-token=default/kv
            - --require-tls
            - --cert-file=/etc/quorate/server/tls.crt
            - --key-file=/etc/quorate/server/tls.key
            - --trusted-ca-file=/etc/quorate/server/ca.crt
            - --client-cert-auth
            - --peer-cert-file=/etc/quorate/peer/tls.crt
            - --peer-key-file=/etc/quorate/peer/tls.key
            - --peer-trusted-ca-file=/etc/quorate/peer/ca.crt
            - --peer-client-cert-auth
            - --peer-cert-allowed-cn=quorate-peer
            - --stop-wait=100s
            - --auto-disarm-nospace
            - --peer-skip-client-san-verification
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # So that `kubectl exec` needs no flags.
            - name: QUORATECTL_DEFAULT_ENDPOINTS
              value: https://$(POD_NAME).kv.default.svc.cluster.local:2379
            - { name: QUORATECTL_DEFAULT_CACERT, value: /etc/quorate/client/ca.crt }
            - { name: QUORATECTL_DEFAULT_CERT, value: /etc/quorate/client/tls.crt }
            - { name: QUORATECTL_DEFAULT_KEY, value: /etc/quorate/client/tls.key }
          # They tell a member which cluster it belongs to.
          envFrom:
            - configMapRef: { name: kv-founders }
            # Its variables count more. The controller makes it before the cluster outgrows its founders. From then on, a
            # member that has lost its volume founds no second cluster: ETCD_EXPECT_CLUSTER_ID is the id of the cluster,
            # and ETCD_INITIAL_CLUSTER lists all pods that the member may ask.
            - configMapRef: { name: kv-cluster, optional: true }
          ports:
            - { name: etcd-client-ssl, containerPort: 2379 }
            - { name: etcd-server-ssl, containerPort: 2380 }
            - { name: metrics, containerPort: 2381 }
          # A member that waits for the others, or for its quorum, is alive: a restart would not help.
          livenessProbe:
            httpGet: { path: /livez, port: metrics, scheme: HTTPS }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # With a linearizable read, so that a member that is cut off from its quorum gets no clients.
          readinessProbe:
            httpGet: { path: /readyz, port: metrics, scheme: HTTPS }
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 100m
              memory: 256Mi
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            - { name: server, mountPath: /etc/quorate/server, readOnly: true }
            - { name: peer, mountPath: /etc/quorate/peer, readOnly: true }
            - { name: client, mountPath: /etc/quorate/client, readOnly: true }
      volumes:
        - name: server
          secret:
            secretName: "kv-server"
            defaultMode: 288 # 0440, which some readers of YAML take for a decimal number.
        - name: peer
          secret:
            secretName: "kv-peer"
            defaultMode: 288 # 0440, which some readers of YAML take for a decimal number.
        - name: client
          secret:
            secretName: "kv-client"
            defaultMode: 288 # 0440, which some readers of YAML take for a decimal number.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        annotations:
          argocd.argoproj.io/sync-options: Prune=false,Delete=false
        labels:
          app.kubernetes.io/name: quorate
          app.kubernetes.io/instance: kv
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: "8Gi"
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: kv-renew
  namespace: "default"
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: kv
spec:
  schedule: "23 4 * * *"
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 4
      # A sidecar of a service mesh may never end, and would block the next run.
      activeDeadlineSeconds: 900
      template:
        metadata:
          labels:
            app.kubernetes.io/instance: kv
            app.kubernetes.io/name: quorate-certificates
        spec:
          restartPolicy: Never
          serviceAccountName: kv-renew
          automountServiceAccountToken: true
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            fsGroup: 65532
            runAsGroup: 65532
            runAsUser: 65532
            seLinuxOptions:
              level: "s0:c238,c980"
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: certificates
              image: "quorate:0.5.0"
              imagePullPolicy: IfNotPresent
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop: [ALL]
              command: [/usr/local/bin/quoratectl]
              args:
                - pki
                - secrets
                - --secrets=kv
                - --kubernetes=kv.default
                - --cluster-domain=cluster.local
                - --lifetime=1y
                - --endpoints=https://kv-0.kv.default.svc.cluster.local:2379,https://kv-1.kv.default.svc.cluster.local:2379,https://kv-2.kv.default.svc.cluster.local:2379
                - --label=app.kubernetes.io/name=quorate
                - --label=app.kubernetes.io/instance=kv
              resources:
                limits:
                  memory: 1Gi
                requests:
                  cpu: 100m
                  memory: 256Mi
---
# Makes the Secrets before the members start. They are no part of the release, so they outlive upgrades and an
# uninstallation.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: kv-certificates
  namespace: "default"
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: kv
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: kv-certificates
  namespace: "default"
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: kv
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [kv-ca, kv-server, kv-peer, kv-client]
    verbs: [get, update]
  # A name can't limit who may create.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  # The Job makes itself the owner of its RoleBinding, so that both are deleted together. OpenShift wants delete for that.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [rolebindings]
    resourceNames: [kv-certificates]
    verbs: [patch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: kv-certificates
  namespace: "default"
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: kv
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: kv-certificates
subjects:
  - kind: ServiceAccount
    name: kv-certificates
    namespace: "default"
---
apiVersion: batch/v1
kind: Job
metadata:
  name: kv-certificates-f4ff2729
  namespace: "default"
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: kv
spec:
  # Where Helm does not delete the Job, it would be in the way of the next one.
  ttlSecondsAfterFinished: 3600
  backoffLimit: 4
  # A sidecar of a service mesh may never end, and would block the next run.
  activeDeadlineSeconds: 900
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: kv
        app.kubernetes.io/name: quorate-certificates
    spec:
      restartPolicy: Never
      serviceAccountName: kv-certificates
      automountServiceAccountToken: true
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        runAsGroup: 65532
        runAsUser: 65532
        seLinuxOptions:
          level: "s0:c238,c980"
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: certificates
          image: "quorate:0.5.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          command: [/usr/local/bin/quoratectl]
          args:
            - pki
            - secrets
            - --secrets=kv
            - --kubernetes=kv.default
            - --cluster-domain=cluster.local
            - --lifetime=1y
            - --endpoints=https://kv-0.kv.default.svc.cluster.local:2379,https://kv-1.kv.default.svc.cluster.local:2379,https://kv-2.kv.default.svc.cluster.local:2379
            - --label=app.kubernetes.io/name=quorate
            - --label=app.kubernetes.io/instance=kv
          env:
            - { name: JOB_ROLE_BINDING, value: kv-certificates }
            - name: JOB_NAME
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['batch.kubernetes.io/job-name']" } }
            - name: JOB_UID
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['batch.kubernetes.io/controller-uid']" } }
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 100m
              memory: 256Mi
