apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: quorateclusters.quorate.io
spec:
  group: quorate.io
  names:
    categories:
    - all
    - quorate
    kind: QuorateCluster
    plural: quorateclusters
    shortNames:
    - qc
    singular: quoratecluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.replicas
      name: Desired
      type: integer
    - jsonPath: .status.readyReplicas
      name: Ready
      type: integer
    - jsonPath: .status.leader
      name: Leader
      type: string
    - jsonPath: .status.version
      name: Version
      type: string
    - jsonPath: .status.reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A cluster of Quorate, the etcd-compatible key-value store.
        properties:
          spec:
            description: A cluster of Quorate, the etcd-compatible key-value store.
            properties:
              bootstrap:
                default: Empty
                description: What a cluster without data starts with.
                enum:
                - Empty
                - Restore
                type: string
              clients:
                default:
                  mode: MutualTLS
                  requireAuth: false
                description: >-
                  How clients connect and prove who they are. Members always use mutual TLS with
                  each other.
                properties:
                  mode:
                    default: MutualTLS
                    enum:
                    - MutualTLS
                    - Password
                    - Plaintext
                    type: string
                  requireAuth:
                    default: false
                    description: >-
                      Enables users and roles before the first client is served. A QuorateUser needs
                      this. rootPassword implies it.
                    type: boolean
                  rootPassword:
                    description: The password that root gets when authentication is enabled.
                    nullable: true
                    properties:
                      key:
                        default: password
                        maxLength: 253
                        minLength: 1
                        type: string
                      secret:
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - secret
                    type: object
                type: object
                x-kubernetes-validations:
                - message: clients.mode is fixed when the cluster is created
                  rule: self.mode == oldSelf.mode
                - message: without client certificates, logins need clients.rootPassword
                  rule: >-
                    has(self.rootPassword) || self.mode == 'MutualTLS' || self.mode == 'Plaintext'
                    && !self.requireAuth
              commonLabels:
                additionalProperties:
                  type: string
                description: |-
                  Labels for all objects of the cluster, except for its claims, which get storage.labels. A label that you remove
                  here stays on the Secrets, the disruption budget and the ConfigMap NAME-cluster.
                type: object
                x-kubernetes-validations:
                - message: the controller finds its objects by this label
                  rule: "!('app.kubernetes.io/name' in self) && !('app.kubernetes.io/instance' in self) && !('app.kubernetes.io/managed-by' in self)"
              image:
                description: The whole name of the image. By default, the controller knows it.
                maxLength: 500
                minLength: 1
                nullable: true
                type: string
              imagePullPolicy:
                default: IfNotPresent
                enum:
                - Always
                - IfNotPresent
                - Never
                type: string
              imagePullSecrets:
                items:
                  description: A Secret in the same namespace with the login of a registry.
                  properties:
                    name:
                      maxLength: 253
                      minLength: 1
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 20
                type: array
              monitoring:
                default:
                  alerts: false
                  dashboard: false
                  podMonitor: false
                description: Objects for the Prometheus operator and for Grafana.
                properties:
                  alerts:
                    default: false
                    type: boolean
                  dashboard:
                    default: false
                    description: A ConfigMap with the label grafana_dashboard, for Grafana's sidecar.
                    type: boolean
                  labels:
                    additionalProperties:
                      type: string
                    description: Many installations select monitors and rules by a label.
                    type: object
                  podMonitor:
                    default: false
                    type: boolean
                  runbookUrl:
                    description: Where you publish docs/runbook.md. Each alert links to its entry there.
                    maxLength: 1000
                    nullable: true
                    pattern: ^[^\s"\\#]+$
                    type: string
                type: object
              networkPolicy:
                default:
                  enabled: false
                description: Allows ingress only from members, the controller, its pods and these clients.
                properties:
                  clients:
                    description: By default, all pods in the namespace.
                    items:
                      description: >-
                        NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain
                        combinations of fields are allowed
                      properties:
                        ipBlock:
                          description: >-
                            ipBlock defines policy on a particular IPBlock. If this field is set then
                            neither of the other fields can be.
                          properties:
                            cidr:
                              description: >-
                                cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24"
                                or "2001:db8::/64"
                              type: string
                            except:
                              description: >-
                                except is a slice of CIDRs that should not be included within an IPBlock Valid
                                examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected
                                if they are outside the cidr range
                              items:
                                type: string
                              type: array
                          required:
                          - cidr
                          type: object
                        namespaceSelector:
                          description: |-
                            namespaceSelector selects namespaces using cluster-scoped labels. This field follows standard label selector semantics; if present but empty, it selects all namespaces.

                            If podSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the namespaces selected by namespaceSelector. Otherwise it selects all pods in the namespaces selected by namespaceSelector.
                          properties:
                            matchExpressions:
                              description: >-
                                matchExpressions is a list of label selector requirements. The requirements are
                                ANDed.
                              items:
                                description: >-
                                  A label selector requirement is a selector that contains values, a key, and an
                                  operator that relates the key and values.
                                properties:
                                  key:
                                    description: key is the label key that the selector applies to.
                                    type: string
                                  operator:
                                    description: >-
                                      operator represents a key's relationship to a set of values. Valid operators
                                      are In, NotIn, Exists and DoesNotExist.
                                    type: string
                                  values:
                                    description: >-
                                      values is an array of string values. If the operator is In or NotIn, the values
                                      array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                      array must be empty. This array is replaced during a strategic merge patch.
                                    items:
                                      type: string
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: >-
                                matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                "key", the operator is "In", and the values array contains only "value". The
                                requirements are ANDed.
                              type: object
                          type: object
                        podSelector:
                          description: |-
                            podSelector is a label selector which selects pods. This field follows standard label selector semantics; if present but empty, it selects all pods.

                            If namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it selects the pods matching podSelector in the policy's own namespace.
                          properties:
                            matchExpressions:
                              description: >-
                                matchExpressions is a list of label selector requirements. The requirements are
                                ANDed.
                              items:
                                description: >-
                                  A label selector requirement is a selector that contains values, a key, and an
                                  operator that relates the key and values.
                                properties:
                                  key:
                                    description: key is the label key that the selector applies to.
                                    type: string
                                  operator:
                                    description: >-
                                      operator represents a key's relationship to a set of values. Valid operators
                                      are In, NotIn, Exists and DoesNotExist.
                                    type: string
                                  values:
                                    description: >-
                                      values is an array of string values. If the operator is In or NotIn, the values
                                      array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                      array must be empty. This array is replaced during a strategic merge patch.
                                    items:
                                      type: string
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: >-
                                matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                "key", the operator is "In", and the values array contains only "value". The
                                requirements are ANDed.
                              type: object
                          type: object
                      type: object
                    nullable: true
                    type: array
                  enabled:
                    default: false
                    type: boolean
                type: object
              paused:
                default: false
                description: The controller changes nothing while this is true. The status stays up to date.
                type: boolean
              placement:
                default:
                  spread: Zone
                description: Where the members run.
                properties:
                  affinity:
                    description: Affinity is a group of affinity scheduling rules.
                    nullable: true
                    properties:
                      nodeAffinity:
                        description: Describes node affinity scheduling rules for the pod.
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: >-
                              The scheduler will prefer to schedule pods to nodes that satisfy the affinity
                              expressions specified by this field, but it may choose a node that violates one or
                              more of the expressions. The node that is most preferred is the one with the
                              greatest sum of weights, i.e. for each node that meets all of the scheduling
                              requirements (resource request, requiredDuringScheduling affinity expressions, etc.),
                              compute a sum by iterating through the elements of this field and adding "weight"
                              to the sum if the node matches the corresponding matchExpressions; the node(s)
                              with the highest sum are the most preferred.
                            items:
                              description: >-
                                An empty preferred scheduling term matches all objects with implicit weight 0
                                (i.e. it's a no-op). A null preferred scheduling term matches no objects (i.e. is
                                also a no-op).
                              properties:
                                preference:
                                  description: A node selector term, associated with the corresponding weight.
                                  properties:
                                    matchExpressions:
                                      description: A list of node selector requirements by node's labels.
                                      items:
                                        description: >-
                                          A node selector requirement is a selector that contains values, a key, and an
                                          operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: >-
                                              Represents a key's relationship to a set of values. Valid operators are In,
                                              NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: >-
                                              An array of string values. If the operator is In or NotIn, the values array
                                              must be non-empty. If the operator is Exists or DoesNotExist, the values array must
                                              be empty. If the operator is Gt or Lt, the values array must have a single
                                              element, which will be interpreted as an integer. This array is replaced during a
                                              strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchFields:
                                      description: A list of node selector requirements by node's fields.
                                      items:
                                        description: >-
                                          A node selector requirement is a selector that contains values, a key, and an
                                          operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: >-
                                              Represents a key's relationship to a set of values. Valid operators are In,
                                              NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: >-
                                              An array of string values. If the operator is In or NotIn, the values array
                                              must be non-empty. If the operator is Exists or DoesNotExist, the values array must
                                              be empty. If the operator is Gt or Lt, the values array must have a single
                                              element, which will be interpreted as an integer. This array is replaced during a
                                              strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                  type: object
                                weight:
                                  description: >-
                                    Weight associated with matching the corresponding nodeSelectorTerm, in the
                                    range 1-100.
                                  format: int32
                                  type: integer
                              required:
                              - preference
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: >-
                              If the affinity requirements specified by this field are not met at scheduling
                              time, the pod will not be scheduled onto the node. If the affinity requirements
                              specified by this field cease to be met at some point during pod execution (e.g.
                              due to an update), the system may or may not try to eventually evict the pod from
                              its node.
                            properties:
                              nodeSelectorTerms:
                                description: Required. A list of node selector terms. The terms are ORed.
                                items:
                                  description: >-
                                    A null or empty node selector term matches no objects. The requirements of them
                                    are ANDed. The TopologySelectorTerm type implements a subset of the
                                    NodeSelectorTerm.
                                  properties:
                                    matchExpressions:
                                      description: A list of node selector requirements by node's labels.
                                      items:
                                        description: >-
                                          A node selector requirement is a selector that contains values, a key, and an
                                          operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: >-
                                              Represents a key's relationship to a set of values. Valid operators are In,
                                              NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: >-
                                              An array of string values. If the operator is In or NotIn, the values array
                                              must be non-empty. If the operator is Exists or DoesNotExist, the values array must
                                              be empty. If the operator is Gt or Lt, the values array must have a single
                                              element, which will be interpreted as an integer. This array is replaced during a
                                              strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchFields:
                                      description: A list of node selector requirements by node's fields.
                                      items:
                                        description: >-
                                          A node selector requirement is a selector that contains values, a key, and an
                                          operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: >-
                                              Represents a key's relationship to a set of values. Valid operators are In,
                                              NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: >-
                                              An array of string values. If the operator is In or NotIn, the values array
                                              must be non-empty. If the operator is Exists or DoesNotExist, the values array must
                                              be empty. If the operator is Gt or Lt, the values array must have a single
                                              element, which will be interpreted as an integer. This array is replaced during a
                                              strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                  type: object
                                type: array
                            required:
                            - nodeSelectorTerms
                            type: object
                        type: object
                      podAffinity:
                        description: >-
                          Describes pod affinity scheduling rules (e.g. co-locate this pod in the same
                          node, zone, etc. as some other pod(s)).
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: >-
                              The scheduler will prefer to schedule pods to nodes that satisfy the affinity
                              expressions specified by this field, but it may choose a node that violates one or
                              more of the expressions. The node that is most preferred is the one with the
                              greatest sum of weights, i.e. for each node that meets all of the scheduling
                              requirements (resource request, requiredDuringScheduling affinity expressions, etc.),
                              compute a sum by iterating through the elements of this field and adding "weight"
                              to the sum if the node has pods which matches the corresponding podAffinityTerm;
                              the node(s) with the highest sum are the most preferred.
                            items:
                              description: >-
                                The weights of all of the matched WeightedPodAffinityTerm fields are added
                                per-node to find the most preferred node(s)
                              properties:
                                podAffinityTerm:
                                  description: Required. A pod affinity term, associated with the corresponding weight.
                                  properties:
                                    labelSelector:
                                      description: >-
                                        A label query over a set of resources, in this case pods. If it's null, this
                                        PodAffinityTerm matches with no Pods.
                                      properties:
                                        matchExpressions:
                                          description: >-
                                            matchExpressions is a list of label selector requirements. The requirements are
                                            ANDed.
                                          items:
                                            description: >-
                                              A label selector requirement is a selector that contains values, a key, and an
                                              operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: >-
                                                  operator represents a key's relationship to a set of values. Valid operators
                                                  are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: >-
                                                  values is an array of string values. If the operator is In or NotIn, the values
                                                  array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                                  array must be empty. This array is replaced during a strategic merge patch.
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: >-
                                            matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                            matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                            "key", the operator is "In", and the values array contains only "value". The
                                            requirements are ANDed.
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      description: >-
                                        MatchLabelKeys is a set of pod label keys to select which pods will be taken
                                        into consideration. The keys are used to lookup values from the incoming pod
                                        labels, those key-value labels are merged with `labelSelector` as `key in (value)` to
                                        select the group of existing pods which pods will be taken into consideration for
                                        the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod
                                        labels will be ignored. The default value is empty. The same key is forbidden to
                                        exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be
                                        set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      description: >-
                                        MismatchLabelKeys is a set of pod label keys to select which pods will be taken
                                        into consideration. The keys are used to lookup values from the incoming pod
                                        labels, those key-value labels are merged with `labelSelector` as `key notin
                                        (value)` to select the group of existing pods which pods will be taken into
                                        consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the
                                        incoming pod labels will be ignored. The default value is empty. The same key is
                                        forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys
                                        cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      description: >-
                                        A label query over the set of namespaces that the term applies to. The term is
                                        applied to the union of the namespaces selected by this field and the ones listed
                                        in the namespaces field. null selector and null or empty namespaces list means
                                        "this pod's namespace". An empty selector ({}) matches all namespaces.
                                      properties:
                                        matchExpressions:
                                          description: >-
                                            matchExpressions is a list of label selector requirements. The requirements are
                                            ANDed.
                                          items:
                                            description: >-
                                              A label selector requirement is a selector that contains values, a key, and an
                                              operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: >-
                                                  operator represents a key's relationship to a set of values. Valid operators
                                                  are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: >-
                                                  values is an array of string values. If the operator is In or NotIn, the values
                                                  array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                                  array must be empty. This array is replaced during a strategic merge patch.
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: >-
                                            matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                            matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                            "key", the operator is "In", and the values array contains only "value". The
                                            requirements are ANDed.
                                          type: object
                                      type: object
                                    namespaces:
                                      description: >-
                                        namespaces specifies a static list of namespace names that the term applies to.
                                        The term is applied to the union of the namespaces listed in this field and the
                                        ones selected by namespaceSelector. null or empty namespaces list and null
                                        namespaceSelector means "this pod's namespace".
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      description: >-
                                        This pod should be co-located (affinity) or not co-located (anti-affinity) with
                                        the pods matching the labelSelector in the specified namespaces, where
                                        co-located is defined as running on a node whose value of the label with key topologyKey
                                        matches that of any node on which any of the selected pods is running. Empty
                                        topologyKey is not allowed.
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                weight:
                                  description: >-
                                    weight associated with matching the corresponding podAffinityTerm, in the range
                                    1-100.
                                  format: int32
                                  type: integer
                              required:
                              - podAffinityTerm
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: >-
                              If the affinity requirements specified by this field are not met at scheduling
                              time, the pod will not be scheduled onto the node. If the affinity requirements
                              specified by this field cease to be met at some point during pod execution (e.g.
                              due to a pod label update), the system may or may not try to eventually evict the
                              pod from its node. When there are multiple elements, the lists of nodes
                              corresponding to each podAffinityTerm are intersected, i.e. all terms must be satisfied.
                            items:
                              description: >-
                                Defines a set of pods (namely those matching the labelSelector relative to the
                                given namespace(s)) that this pod should be co-located (affinity) or not
                                co-located (anti-affinity) with, where co-located is defined as running on a node whose
                                value of the label with key <topologyKey> matches that of any node on which a pod
                                of the set of pods is running
                              properties:
                                labelSelector:
                                  description: >-
                                    A label query over a set of resources, in this case pods. If it's null, this
                                    PodAffinityTerm matches with no Pods.
                                  properties:
                                    matchExpressions:
                                      description: >-
                                        matchExpressions is a list of label selector requirements. The requirements are
                                        ANDed.
                                      items:
                                        description: >-
                                          A label selector requirement is a selector that contains values, a key, and an
                                          operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: >-
                                              operator represents a key's relationship to a set of values. Valid operators
                                              are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: >-
                                              values is an array of string values. If the operator is In or NotIn, the values
                                              array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                              array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: >-
                                        matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                        matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                        "key", the operator is "In", and the values array contains only "value". The
                                        requirements are ANDed.
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  description: >-
                                    MatchLabelKeys is a set of pod label keys to select which pods will be taken
                                    into consideration. The keys are used to lookup values from the incoming pod
                                    labels, those key-value labels are merged with `labelSelector` as `key in (value)` to
                                    select the group of existing pods which pods will be taken into consideration for
                                    the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod
                                    labels will be ignored. The default value is empty. The same key is forbidden to
                                    exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be
                                    set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  description: >-
                                    MismatchLabelKeys is a set of pod label keys to select which pods will be taken
                                    into consideration. The keys are used to lookup values from the incoming pod
                                    labels, those key-value labels are merged with `labelSelector` as `key notin
                                    (value)` to select the group of existing pods which pods will be taken into
                                    consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the
                                    incoming pod labels will be ignored. The default value is empty. The same key is
                                    forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys
                                    cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  description: >-
                                    A label query over the set of namespaces that the term applies to. The term is
                                    applied to the union of the namespaces selected by this field and the ones listed
                                    in the namespaces field. null selector and null or empty namespaces list means
                                    "this pod's namespace". An empty selector ({}) matches all namespaces.
                                  properties:
                                    matchExpressions:
                                      description: >-
                                        matchExpressions is a list of label selector requirements. The requirements are
                                        ANDed.
                                      items:
                                        description: >-
                                          A label selector requirement is a selector that contains values, a key, and an
                                          operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: >-
                                              operator represents a key's relationship to a set of values. Valid operators
                                              are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: >-
                                              values is an array of string values. If the operator is In or NotIn, the values
                                              array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                              array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: >-
                                        matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                        matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                        "key", the operator is "In", and the values array contains only "value". The
                                        requirements are ANDed.
                                      type: object
                                  type: object
                                namespaces:
                                  description: >-
                                    namespaces specifies a static list of namespace names that the term applies to.
                                    The term is applied to the union of the namespaces listed in this field and the
                                    ones selected by namespaceSelector. null or empty namespaces list and null
                                    namespaceSelector means "this pod's namespace".
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  description: >-
                                    This pod should be co-located (affinity) or not co-located (anti-affinity) with
                                    the pods matching the labelSelector in the specified namespaces, where
                                    co-located is defined as running on a node whose value of the label with key topologyKey
                                    matches that of any node on which any of the selected pods is running. Empty
                                    topologyKey is not allowed.
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            type: array
                        type: object
                      podAntiAffinity:
                        description: >-
                          Describes pod anti-affinity scheduling rules (e.g. avoid putting this pod in
                          the same node, zone, etc. as some other pod(s)).
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: >-
                              The scheduler will prefer to schedule pods to nodes that satisfy the
                              anti-affinity expressions specified by this field, but it may choose a node that violates
                              one or more of the expressions. The node that is most preferred is the one with
                              the greatest sum of weights, i.e. for each node that meets all of the scheduling
                              requirements (resource request, requiredDuringScheduling anti-affinity expressions,
                              etc.), compute a sum by iterating through the elements of this field and adding
                              "weight" to the sum if the node has pods which matches the corresponding
                              podAffinityTerm; the node(s) with the highest sum are the most preferred.
                            items:
                              description: >-
                                The weights of all of the matched WeightedPodAffinityTerm fields are added
                                per-node to find the most preferred node(s)
                              properties:
                                podAffinityTerm:
                                  description: Required. A pod affinity term, associated with the corresponding weight.
                                  properties:
                                    labelSelector:
                                      description: >-
                                        A label query over a set of resources, in this case pods. If it's null, this
                                        PodAffinityTerm matches with no Pods.
                                      properties:
                                        matchExpressions:
                                          description: >-
                                            matchExpressions is a list of label selector requirements. The requirements are
                                            ANDed.
                                          items:
                                            description: >-
                                              A label selector requirement is a selector that contains values, a key, and an
                                              operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: >-
                                                  operator represents a key's relationship to a set of values. Valid operators
                                                  are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: >-
                                                  values is an array of string values. If the operator is In or NotIn, the values
                                                  array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                                  array must be empty. This array is replaced during a strategic merge patch.
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: >-
                                            matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                            matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                            "key", the operator is "In", and the values array contains only "value". The
                                            requirements are ANDed.
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      description: >-
                                        MatchLabelKeys is a set of pod label keys to select which pods will be taken
                                        into consideration. The keys are used to lookup values from the incoming pod
                                        labels, those key-value labels are merged with `labelSelector` as `key in (value)` to
                                        select the group of existing pods which pods will be taken into consideration for
                                        the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod
                                        labels will be ignored. The default value is empty. The same key is forbidden to
                                        exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be
                                        set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      description: >-
                                        MismatchLabelKeys is a set of pod label keys to select which pods will be taken
                                        into consideration. The keys are used to lookup values from the incoming pod
                                        labels, those key-value labels are merged with `labelSelector` as `key notin
                                        (value)` to select the group of existing pods which pods will be taken into
                                        consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the
                                        incoming pod labels will be ignored. The default value is empty. The same key is
                                        forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys
                                        cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      description: >-
                                        A label query over the set of namespaces that the term applies to. The term is
                                        applied to the union of the namespaces selected by this field and the ones listed
                                        in the namespaces field. null selector and null or empty namespaces list means
                                        "this pod's namespace". An empty selector ({}) matches all namespaces.
                                      properties:
                                        matchExpressions:
                                          description: >-
                                            matchExpressions is a list of label selector requirements. The requirements are
                                            ANDed.
                                          items:
                                            description: >-
                                              A label selector requirement is a selector that contains values, a key, and an
                                              operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: >-
                                                  operator represents a key's relationship to a set of values. Valid operators
                                                  are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: >-
                                                  values is an array of string values. If the operator is In or NotIn, the values
                                                  array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                                  array must be empty. This array is replaced during a strategic merge patch.
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: >-
                                            matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                            matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                            "key", the operator is "In", and the values array contains only "value". The
                                            requirements are ANDed.
                                          type: object
                                      type: object
                                    namespaces:
                                      description: >-
                                        namespaces specifies a static list of namespace names that the term applies to.
                                        The term is applied to the union of the namespaces listed in this field and the
                                        ones selected by namespaceSelector. null or empty namespaces list and null
                                        namespaceSelector means "this pod's namespace".
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      description: >-
                                        This pod should be co-located (affinity) or not co-located (anti-affinity) with
                                        the pods matching the labelSelector in the specified namespaces, where
                                        co-located is defined as running on a node whose value of the label with key topologyKey
                                        matches that of any node on which any of the selected pods is running. Empty
                                        topologyKey is not allowed.
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                weight:
                                  description: >-
                                    weight associated with matching the corresponding podAffinityTerm, in the range
                                    1-100.
                                  format: int32
                                  type: integer
                              required:
                              - podAffinityTerm
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: >-
                              If the anti-affinity requirements specified by this field are not met at
                              scheduling time, the pod will not be scheduled onto the node. If the anti-affinity
                              requirements specified by this field cease to be met at some point during pod
                              execution (e.g. due to a pod label update), the system may or may not try to eventually
                              evict the pod from its node. When there are multiple elements, the lists of nodes
                              corresponding to each podAffinityTerm are intersected, i.e. all terms must be
                              satisfied.
                            items:
                              description: >-
                                Defines a set of pods (namely those matching the labelSelector relative to the
                                given namespace(s)) that this pod should be co-located (affinity) or not
                                co-located (anti-affinity) with, where co-located is defined as running on a node whose
                                value of the label with key <topologyKey> matches that of any node on which a pod
                                of the set of pods is running
                              properties:
                                labelSelector:
                                  description: >-
                                    A label query over a set of resources, in this case pods. If it's null, this
                                    PodAffinityTerm matches with no Pods.
                                  properties:
                                    matchExpressions:
                                      description: >-
                                        matchExpressions is a list of label selector requirements. The requirements are
                                        ANDed.
                                      items:
                                        description: >-
                                          A label selector requirement is a selector that contains values, a key, and an
                                          operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: >-
                                              operator represents a key's relationship to a set of values. Valid operators
                                              are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: >-
                                              values is an array of string values. If the operator is In or NotIn, the values
                                              array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                              array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: >-
                                        matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                        matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                        "key", the operator is "In", and the values array contains only "value". The
                                        requirements are ANDed.
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  description: >-
                                    MatchLabelKeys is a set of pod label keys to select which pods will be taken
                                    into consideration. The keys are used to lookup values from the incoming pod
                                    labels, those key-value labels are merged with `labelSelector` as `key in (value)` to
                                    select the group of existing pods which pods will be taken into consideration for
                                    the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod
                                    labels will be ignored. The default value is empty. The same key is forbidden to
                                    exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be
                                    set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  description: >-
                                    MismatchLabelKeys is a set of pod label keys to select which pods will be taken
                                    into consideration. The keys are used to lookup values from the incoming pod
                                    labels, those key-value labels are merged with `labelSelector` as `key notin
                                    (value)` to select the group of existing pods which pods will be taken into
                                    consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the
                                    incoming pod labels will be ignored. The default value is empty. The same key is
                                    forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys
                                    cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  description: >-
                                    A label query over the set of namespaces that the term applies to. The term is
                                    applied to the union of the namespaces selected by this field and the ones listed
                                    in the namespaces field. null selector and null or empty namespaces list means
                                    "this pod's namespace". An empty selector ({}) matches all namespaces.
                                  properties:
                                    matchExpressions:
                                      description: >-
                                        matchExpressions is a list of label selector requirements. The requirements are
                                        ANDed.
                                      items:
                                        description: >-
                                          A label selector requirement is a selector that contains values, a key, and an
                                          operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: >-
                                              operator represents a key's relationship to a set of values. Valid operators
                                              are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: >-
                                              values is an array of string values. If the operator is In or NotIn, the values
                                              array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                              array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: >-
                                        matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                        matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                        "key", the operator is "In", and the values array contains only "value". The
                                        requirements are ANDed.
                                      type: object
                                  type: object
                                namespaces:
                                  description: >-
                                    namespaces specifies a static list of namespace names that the term applies to.
                                    The term is applied to the union of the namespaces listed in this field and the
                                    ones selected by namespaceSelector. null or empty namespaces list and null
                                    namespaceSelector means "this pod's namespace".
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  description: >-
                                    This pod should be co-located (affinity) or not co-located (anti-affinity) with
                                    the pods matching the labelSelector in the specified namespaces, where
                                    co-located is defined as running on a node whose value of the label with key topologyKey
                                    matches that of any node on which any of the selected pods is running. Empty
                                    topologyKey is not allowed.
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            type: array
                        type: object
                    type: object
                  nodeSelector:
                    additionalProperties:
                      type: string
                    type: object
                  priorityClassName:
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  spread:
                    default: Zone
                    description: How Kubernetes spreads the members, as far as it has room.
                    enum:
                    - None
                    - Zone
                    - Node
                    type: string
                  tolerations:
                    items:
                      description: >-
                        The pod this Toleration is attached to tolerates any taint that matches the
                        triple <key,value,effect> using the matching operator <operator>.
                      properties:
                        effect:
                          description: >-
                            Effect indicates the taint effect to match. Empty means match all taint
                            effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                          type: string
                        key:
                          description: >-
                            Key is the taint key that the toleration applies to. Empty means match all
                            taint keys. If the key is empty, operator must be Exists; this combination means to
                            match all values and all keys.
                          type: string
                        operator:
                          description: >-
                            Operator represents a key's relationship to the value. Valid operators are
                            Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so
                            that a pod can tolerate all taints of a particular category.
                          type: string
                        tolerationSeconds:
                          description: >-
                            TolerationSeconds represents the period of time the toleration (which must be
                            of effect NoExecute, otherwise this field is ignored) tolerates the taint. By
                            default, it is not set, which means tolerate the taint forever (do not evict). Zero
                            and negative values will be treated as 0 (evict immediately) by the system.
                          format: int64
                          type: integer
                        value:
                          description: >-
                            Value is the taint value the toleration matches to. If the operator is Exists,
                            the value should be empty, otherwise just a regular string.
                          type: string
                      type: object
                    maxItems: 50
                    type: array
                type: object
              pod:
                default:
                  platformIds: false
                description: >-
                  Additions to the members' pods. The pods of backups and restores get the
                  labels, annotations and ids too.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    type: object
                  env:
                    items:
                      description: EnvVar represents an environment variable present in a Container.
                      properties:
                        name:
                          description: Name of the environment variable. Must be a C_IDENTIFIER.
                          type: string
                        value:
                          description: "Variable references $(VAR_NAME) are expanded using the previously defined environment variables in the container and any service environment variables. If a variable cannot be resolved, the reference in the input string will be unchanged. Double $$ are reduced to a single $, which allows for escaping the $(VAR_NAME) syntax: i.e. \"$$(VAR_NAME)\" will produce the string literal \"$(VAR_NAME)\". Escaped references will never be expanded, regardless of whether the variable exists or not. Defaults to \"\"."
                          type: string
                        valueFrom:
                          description: >-
                            Source for the environment variable's value. Cannot be used if value is not
                            empty.
                          properties:
                            configMapKeyRef:
                              description: Selects a key of a ConfigMap.
                              properties:
                                key:
                                  description: The key to select.
                                  type: string
                                name:
                                  description: "Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names"
                                  type: string
                                optional:
                                  description: Specify whether the ConfigMap or its key must be defined
                                  type: boolean
                              required:
                              - key
                              - name
                              type: object
                            fieldRef:
                              description: "Selects a field of the pod: supports metadata.name, metadata.namespace, `metadata.labels['<KEY>']`, `metadata.annotations['<KEY>']`, spec.nodeName, spec.serviceAccountName, status.hostIP, status.podIP, status.podIPs."
                              properties:
                                apiVersion:
                                  description: Version of the schema the FieldPath is written in terms of, defaults to "v1".
                                  type: string
                                fieldPath:
                                  description: Path of the field to select in the specified API version.
                                  type: string
                              required:
                              - fieldPath
                              type: object
                            resourceFieldRef:
                              description: "Selects a resource of the container: only resources limits and requests (limits.cpu, limits.memory, limits.ephemeral-storage, requests.cpu, requests.memory and requests.ephemeral-storage) are currently supported."
                              properties:
                                containerName:
                                  description: "Container name: required for volumes, optional for env vars"
                                  type: string
                                divisor:
                                  description: Specifies the output format of the exposed resources, defaults to "1"
                                  nullable: true
                                  x-kubernetes-int-or-string: true
                                resource:
                                  description: "Required: resource to select"
                                  type: string
                              required:
                              - resource
                              type: object
                            secretKeyRef:
                              description: Selects a key of a secret in the pod's namespace
                              properties:
                                key:
                                  description: The key of the secret to select from.  Must be a valid secret key.
                                  type: string
                                name:
                                  description: "Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names"
                                  type: string
                                optional:
                                  description: Specify whether the Secret or its key must be defined
                                  type: boolean
                              required:
                              - key
                              - name
                              type: object
                          type: object
                      required:
                      - name
                      type: object
                    maxItems: 100
                    type: array
                    x-kubernetes-validations:
                    - message: "with --force-new-cluster on all members, any of them could drop the others: after a lost quorum, create a QuorateRecovery or run `kubectl quorate recover`"
                      rule: self.all(variable, variable.name != 'ETCD_FORCE_NEW_CLUSTER')
                    - message: set the members' priorities in server.leaderPriorities, as in [2, 2, 0]
                      rule: self.all(variable, variable.name != 'ETCD_LEADER_PRIORITY')
                  labels:
                    additionalProperties:
                      type: string
                    type: object
                  platformIds:
                    default: false
                    description: >-
                      Sets no user, group, fsGroup and SELinux level, because the platform assigns
                      them, as OpenShift does.
                    type: boolean
                  seLinuxOptions:
                    description: >-
                      By default, all pods of the cluster share one level, because a restore mounts a
                      member's volume.
                    nullable: true
                    properties:
                      level:
                        description: Level is SELinux level label that applies to the container.
                        type: string
                      role:
                        description: Role is a SELinux role label that applies to the container.
                        type: string
                      type:
                        description: Type is a SELinux type label that applies to the container.
                        type: string
                      user:
                        description: User is a SELinux user label that applies to the container.
                        type: string
                    type: object
                  volumeMounts:
                    items:
                      description: VolumeMount describes a mounting of a Volume within a container.
                      properties:
                        mountPath:
                          description: >-
                            Path within the container at which the volume should be mounted.  Must not
                            contain ':'.
                          type: string
                        mountPropagation:
                          description: >-
                            mountPropagation determines how mounts are propagated from the host to
                            container and the other way around. When not set, MountPropagationNone is used. This
                            field is beta in 1.10. When RecursiveReadOnly is set to IfPossible or to Enabled,
                            MountPropagation must be None or unspecified (which defaults to None).
                          type: string
                        name:
                          description: This must match the Name of a Volume.
                          type: string
                        readOnly:
                          description: >-
                            Mounted read-only if true, read-write otherwise (false or unspecified).
                            Defaults to false.
                          type: boolean
                        recursiveReadOnly:
                          description: |-
                            RecursiveReadOnly specifies whether read-only mounts should be handled recursively.

                            If ReadOnly is false, this field has no meaning and must be unspecified.

                            If ReadOnly is true, and this field is set to Disabled, the mount is not made recursively read-only.  If this field is set to IfPossible, the mount is made recursively read-only, if it is supported by the container runtime.  If this field is set to Enabled, the mount is made recursively read-only if it is supported by the container runtime, otherwise the pod will not be started and an error will be generated to indicate the reason.

                            If this field is set to IfPossible or Enabled, MountPropagation must be set to None (or be unspecified, which defaults to None).

                            If this field is not specified, it is treated as an equivalent of Disabled.
                          type: string
                        subPath:
                          description: >-
                            Path within the volume from which the container's volume should be mounted.
                            Defaults to "" (volume's root).
                          type: string
                        subPathExpr:
                          description: >-
                            Expanded path within the volume from which the container's volume should be
                            mounted. Behaves similarly to SubPath but environment variable references
                            $(VAR_NAME) are expanded using the container's environment. Defaults to "" (volume's root).
                            SubPathExpr and SubPath are mutually exclusive.
                          type: string
                      required:
                      - mountPath
                      - name
                      type: object
                    type: array
                  volumes:
                    items:
                      properties:
                        awsElasticBlockStore:
                          properties:
                            fsType:
                              type: string
                            partition:
                              format: int32
                              type: integer
                            readOnly:
                              type: boolean
                            volumeID:
                              type: string
                          required:
                          - volumeID
                          type: object
                        azureDisk:
                          properties:
                            cachingMode:
                              type: string
                            diskName:
                              type: string
                            diskURI:
                              type: string
                            fsType:
                              type: string
                            kind:
                              type: string
                            readOnly:
                              type: boolean
                          required:
                          - diskName
                          - diskURI
                          type: object
                        azureFile:
                          properties:
                            readOnly:
                              type: boolean
                            secretName:
                              type: string
                            shareName:
                              type: string
                          required:
                          - secretName
                          - shareName
                          type: object
                        cephfs:
                          properties:
                            monitors:
                              items:
                                type: string
                              type: array
                            path:
                              type: string
                            readOnly:
                              type: boolean
                            secretFile:
                              type: string
                            secretRef:
                              properties:
                                name:
                                  type: string
                              required:
                              - name
                              type: object
                            user:
                              type: string
                          required:
                          - monitors
                          type: object
                        cinder:
                          properties:
                            fsType:
                              type: string
                            readOnly:
                              type: boolean
                            secretRef:
                              properties:
                                name:
                                  type: string
                              required:
                              - name
                              type: object
                            volumeID:
                              type: string
                          required:
                          - volumeID
                          type: object
                        configMap:
                          properties:
                            defaultMode:
                              format: int32
                              type: integer
                            items:
                              items:
                                properties:
                                  key:
                                    type: string
                                  mode:
                                    format: int32
                                    type: integer
                                  path:
                                    type: string
                                required:
                                - key
                                - path
                                type: object
                              type: array
                            name:
                              type: string
                            optional:
                              type: boolean
                          required:
                          - name
                          type: object
                        csi:
                          properties:
                            driver:
                              type: string
                            fsType:
                              type: string
                            nodePublishSecretRef:
                              properties:
                                name:
                                  type: string
                              required:
                              - name
                              type: object
                            readOnly:
                              type: boolean
                            volumeAttributes:
                              additionalProperties:
                                type: string
                              type: object
                          required:
                          - driver
                          type: object
                        downwardAPI:
                          properties:
                            defaultMode:
                              format: int32
                              type: integer
                            items:
                              items:
                                properties:
                                  fieldRef:
                                    properties:
                                      apiVersion:
                                        type: string
                                      fieldPath:
                                        type: string
                                    required:
                                    - fieldPath
                                    type: object
                                  mode:
                                    format: int32
                                    type: integer
                                  path:
                                    type: string
                                  resourceFieldRef:
                                    properties:
                                      containerName:
                                        type: string
                                      divisor:
                                        nullable: true
                                        x-kubernetes-int-or-string: true
                                      resource:
                                        type: string
                                    required:
                                    - resource
                                    type: object
                                required:
                                - path
                                type: object
                              type: array
                          type: object
                        emptyDir:
                          properties:
                            medium:
                              type: string
                            sizeLimit:
                              nullable: true
                              x-kubernetes-int-or-string: true
                          type: object
                        ephemeral:
                          properties:
                            volumeClaimTemplate:
                              properties:
                                metadata:
                                  properties:
                                    annotations:
                                      additionalProperties:
                                        type: string
                                      type: object
                                    creationTimestamp:
                                      format: date-time
                                      type: string
                                    deletionGracePeriodSeconds:
                                      format: int64
                                      type: integer
                                    deletionTimestamp:
                                      format: date-time
                                      type: string
                                    finalizers:
                                      items:
                                        type: string
                                      type: array
                                    generateName:
                                      type: string
                                    generation:
                                      format: int64
                                      type: integer
                                    labels:
                                      additionalProperties:
                                        type: string
                                      type: object
                                    managedFields:
                                      items:
                                        properties:
                                          apiVersion:
                                            type: string
                                          fieldsType:
                                            type: string
                                          fieldsV1:
                                            type: object
                                          manager:
                                            type: string
                                          operation:
                                            type: string
                                          subresource:
                                            type: string
                                          time:
                                            format: date-time
                                            type: string
                                        type: object
                                      type: array
                                    name:
                                      type: string
                                    namespace:
                                      type: string
                                    ownerReferences:
                                      items:
                                        properties:
                                          apiVersion:
                                            type: string
                                          blockOwnerDeletion:
                                            type: boolean
                                          controller:
                                            type: boolean
                                          kind:
                                            type: string
                                          name:
                                            type: string
                                          uid:
                                            type: string
                                        required:
                                        - apiVersion
                                        - kind
                                        - name
                                        - uid
                                        type: object
                                      type: array
                                    resourceVersion:
                                      type: string
                                    selfLink:
                                      type: string
                                    uid:
                                      type: string
                                  type: object
                                spec:
                                  properties:
                                    accessModes:
                                      items:
                                        type: string
                                      type: array
                                    dataSource:
                                      properties:
                                        apiGroup:
                                          type: string
                                        kind:
                                          type: string
                                        name:
                                          type: string
                                      required:
                                      - kind
                                      - name
                                      type: object
                                    dataSourceRef:
                                      properties:
                                        apiGroup:
                                          type: string
                                        kind:
                                          type: string
                                        name:
                                          type: string
                                        namespace:
                                          type: string
                                      required:
                                      - kind
                                      - name
                                      type: object
                                    resources:
                                      properties:
                                        limits:
                                          additionalProperties:
                                            x-kubernetes-int-or-string: true
                                          type: object
                                        requests:
                                          additionalProperties:
                                            x-kubernetes-int-or-string: true
                                          type: object
                                      type: object
                                    selector:
                                      properties:
                                        matchExpressions:
                                          items:
                                            properties:
                                              key:
                                                type: string
                                              operator:
                                                type: string
                                              values:
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          type: object
                                      type: object
                                    storageClassName:
                                      type: string
                                    volumeAttributesClassName:
                                      type: string
                                    volumeMode:
                                      type: string
                                    volumeName:
                                      type: string
                                  type: object
                              required:
                              - spec
                              type: object
                          type: object
                        fc:
                          properties:
                            fsType:
                              type: string
                            lun:
                              format: int32
                              type: integer
                            readOnly:
                              type: boolean
                            targetWWNs:
                              items:
                                type: string
                              type: array
                            wwids:
                              items:
                                type: string
                              type: array
                          type: object
                        flexVolume:
                          properties:
                            driver:
                              type: string
                            fsType:
                              type: string
                            options:
                              additionalProperties:
                                type: string
                              type: object
                            readOnly:
                              type: boolean
                            secretRef:
                              properties:
                                name:
                                  type: string
                              required:
                              - name
                              type: object
                          required:
                          - driver
                          type: object
                        flocker:
                          properties:
                            datasetName:
                              type: string
                            datasetUUID:
                              type: string
                          type: object
                        gcePersistentDisk:
                          properties:
                            fsType:
                              type: string
                            partition:
                              format: int32
                              type: integer
                            pdName:
                              type: string
                            readOnly:
                              type: boolean
                          required:
                          - pdName
                          type: object
                        gitRepo:
                          properties:
                            directory:
                              type: string
                            repository:
                              type: string
                            revision:
                              type: string
                          required:
                          - repository
                          type: object
                        glusterfs:
                          properties:
                            endpoints:
                              type: string
                            path:
                              type: string
                            readOnly:
                              type: boolean
                          required:
                          - endpoints
                          - path
                          type: object
                        hostPath:
                          properties:
                            path:
                              type: string
                            type:
                              type: string
                          required:
                          - path
                          type: object
                        image:
                          properties:
                            pullPolicy:
                              type: string
                            reference:
                              type: string
                          type: object
                        iscsi:
                          properties:
                            chapAuthDiscovery:
                              type: boolean
                            chapAuthSession:
                              type: boolean
                            fsType:
                              type: string
                            initiatorName:
                              type: string
                            iqn:
                              type: string
                            iscsiInterface:
                              type: string
                            lun:
                              format: int32
                              type: integer
                            portals:
                              items:
                                type: string
                              type: array
                            readOnly:
                              type: boolean
                            secretRef:
                              properties:
                                name:
                                  type: string
                              required:
                              - name
                              type: object
                            targetPortal:
                              type: string
                          required:
                          - iqn
                          - lun
                          - targetPortal
                          type: object
                        name:
                          type: string
                        nfs:
                          properties:
                            path:
                              type: string
                            readOnly:
                              type: boolean
                            server:
                              type: string
                          required:
                          - path
                          - server
                          type: object
                        persistentVolumeClaim:
                          properties:
                            claimName:
                              type: string
                            readOnly:
                              type: boolean
                          required:
                          - claimName
                          type: object
                        photonPersistentDisk:
                          properties:
                            fsType:
                              type: string
                            pdID:
                              type: string
                          required:
                          - pdID
                          type: object
                        portworxVolume:
                          properties:
                            fsType:
                              type: string
                            readOnly:
                              type: boolean
                            volumeID:
                              type: string
                          required:
                          - volumeID
                          type: object
                        projected:
                          properties:
                            defaultMode:
                              format: int32
                              type: integer
                            sources:
                              items:
                                properties:
                                  clusterTrustBundle:
                                    properties:
                                      labelSelector:
                                        properties:
                                          matchExpressions:
                                            items:
                                              properties:
                                                key:
                                                  type: string
                                                operator:
                                                  type: string
                                                values:
                                                  items:
                                                    type: string
                                                  type: array
                                              required:
                                              - key
                                              - operator
                                              type: object
                                            type: array
                                          matchLabels:
                                            additionalProperties:
                                              type: string
                                            type: object
                                        type: object
                                      name:
                                        type: string
                                      optional:
                                        type: boolean
                                      path:
                                        type: string
                                      signerName:
                                        type: string
                                    required:
                                    - path
                                    type: object
                                  configMap:
                                    properties:
                                      items:
                                        items:
                                          properties:
                                            key:
                                              type: string
                                            mode:
                                              format: int32
                                              type: integer
                                            path:
                                              type: string
                                          required:
                                          - key
                                          - path
                                          type: object
                                        type: array
                                      name:
                                        type: string
                                      optional:
                                        type: boolean
                                    required:
                                    - name
                                    type: object
                                  downwardAPI:
                                    properties:
                                      items:
                                        items:
                                          properties:
                                            fieldRef:
                                              properties:
                                                apiVersion:
                                                  type: string
                                                fieldPath:
                                                  type: string
                                              required:
                                              - fieldPath
                                              type: object
                                            mode:
                                              format: int32
                                              type: integer
                                            path:
                                              type: string
                                            resourceFieldRef:
                                              properties:
                                                containerName:
                                                  type: string
                                                divisor:
                                                  nullable: true
                                                  x-kubernetes-int-or-string: true
                                                resource:
                                                  type: string
                                              required:
                                              - resource
                                              type: object
                                          required:
                                          - path
                                          type: object
                                        type: array
                                    type: object
                                  secret:
                                    properties:
                                      items:
                                        items:
                                          properties:
                                            key:
                                              type: string
                                            mode:
                                              format: int32
                                              type: integer
                                            path:
                                              type: string
                                          required:
                                          - key
                                          - path
                                          type: object
                                        type: array
                                      name:
                                        type: string
                                      optional:
                                        type: boolean
                                    required:
                                    - name
                                    type: object
                                  serviceAccountToken:
                                    properties:
                                      audience:
                                        type: string
                                      expirationSeconds:
                                        format: int64
                                        type: integer
                                      path:
                                        type: string
                                    required:
                                    - path
                                    type: object
                                type: object
                              type: array
                          type: object
                        quobyte:
                          properties:
                            group:
                              type: string
                            readOnly:
                              type: boolean
                            registry:
                              type: string
                            tenant:
                              type: string
                            user:
                              type: string
                            volume:
                              type: string
                          required:
                          - registry
                          - volume
                          type: object
                        rbd:
                          properties:
                            fsType:
                              type: string
                            image:
                              type: string
                            keyring:
                              type: string
                            monitors:
                              items:
                                type: string
                              type: array
                            pool:
                              type: string
                            readOnly:
                              type: boolean
                            secretRef:
                              properties:
                                name:
                                  type: string
                              required:
                              - name
                              type: object
                            user:
                              type: string
                          required:
                          - image
                          - monitors
                          type: object
                        scaleIO:
                          properties:
                            fsType:
                              type: string
                            gateway:
                              type: string
                            protectionDomain:
                              type: string
                            readOnly:
                              type: boolean
                            secretRef:
                              properties:
                                name:
                                  type: string
                              required:
                              - name
                              type: object
                            sslEnabled:
                              type: boolean
                            storageMode:
                              type: string
                            storagePool:
                              type: string
                            system:
                              type: string
                            volumeName:
                              type: string
                          required:
                          - gateway
                          - secretRef
                          - system
                          type: object
                        secret:
                          properties:
                            defaultMode:
                              format: int32
                              type: integer
                            items:
                              items:
                                properties:
                                  key:
                                    type: string
                                  mode:
                                    format: int32
                                    type: integer
                                  path:
                                    type: string
                                required:
                                - key
                                - path
                                type: object
                              type: array
                            optional:
                              type: boolean
                            secretName:
                              type: string
                          type: object
                        storageos:
                          properties:
                            fsType:
                              type: string
                            readOnly:
                              type: boolean
                            secretRef:
                              properties:
                                name:
                                  type: string
                              required:
                              - name
                              type: object
                            volumeName:
                              type: string
                            volumeNamespace:
                              type: string
                          type: object
                        vsphereVolume:
                          properties:
                            fsType:
                              type: string
                            storagePolicyID:
                              type: string
                            storagePolicyName:
                              type: string
                            volumePath:
                              type: string
                          required:
                          - volumePath
                          type: object
                      required:
                      - name
                      type: object
                    type: array
                type: object
              podTemplate:
                description: |-
                  Merged into the members' pod template, as by `kubectl patch`: for a service account, sidecars, spread constraints
                  and the like. The member's container is called quorate. The pods of backups and restores get the labels,
                  annotations, service account, security contexts, DNS settings and choice of Nodes, but no containers or volumes.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              repair:
                default:
                  enabled: true
                  maxReplacementsPerHour: 3
                description: The replacement of members whose volume is lost or corrupt.
                properties:
                  enabled:
                    default: true
                    type: boolean
                  maxReplacementsPerHour:
                    default: 3
                    description: More losses than this in an hour have a cause that a person must find.
                    format: int32
                    maximum: 100.0
                    minimum: 1.0
                    type: integer
                type: object
              replicas:
                default: 3
                description: |-
                  The number of members. Three survive the loss of one, and five the loss of two. Even numbers survive no more
                  than the next smaller odd number. With 0, the cluster is scaled to zero: it has no pods, and keeps its data.
                format: int32
                maximum: 9.0
                minimum: 0.0
                type: integer
              resources:
                description: >-
                  Resources of each member. Unless you set those values, it asks for 100m CPU and
                  256Mi memory, and may use 1Gi.
                nullable: true
                properties:
                  claims:
                    description: |-
                      Claims lists the names of resources, defined in spec.resourceClaims, that are used by this container.

                      This is an alpha field and requires enabling the DynamicResourceAllocation feature gate.

                      This field is immutable. It can only be set for containers.
                    items:
                      description: ResourceClaim references one entry in PodSpec.ResourceClaims.
                      properties:
                        name:
                          description: >-
                            Name must match the name of one entry in pod.spec.resourceClaims of the Pod
                            where this field is used. It makes that resource available inside a container.
                          type: string
                        request:
                          description: >-
                            Request is the name chosen for a request in the referenced claim. If empty,
                            everything from the claim is made available, otherwise only the result of this
                            request.
                          type: string
                      required:
                      - name
                      type: object
                    type: array
                  limits:
                    additionalProperties:
                      description: |-
                        Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.

                        The serialization format is:

                        ``` <quantity>        ::= <signedNumber><suffix>

                        	(Note that <suffix> may be empty, from the "" case in <decimalSI>.)

                        <digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= "+" | "-" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei

                        	(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)

                        <decimalSI>       ::= m | "" | k | M | G | T | P | E

                        	(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)

                        <decimalExponent> ::= "e" <signedNumber> | "E" <signedNumber> ```

                        No matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.

                        When a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.

                        Before serializing, Quantity will be put in "canonical form". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:

                        - No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.

                        The sign will be omitted unless the number is negative.

                        Examples:

                        - 1.5 will be serialized as "1500m" - 1.5Gi will be serialized as "1536Mi"

                        Note that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.

                        Non-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)

                        This format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation.
                      x-kubernetes-int-or-string: true
                    description: "Limits describes the maximum amount of compute resources allowed. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/"
                    type: object
                  requests:
                    additionalProperties:
                      description: |-
                        Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.

                        The serialization format is:

                        ``` <quantity>        ::= <signedNumber><suffix>

                        	(Note that <suffix> may be empty, from the "" case in <decimalSI>.)

                        <digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= "+" | "-" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei

                        	(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)

                        <decimalSI>       ::= m | "" | k | M | G | T | P | E

                        	(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)

                        <decimalExponent> ::= "e" <signedNumber> | "E" <signedNumber> ```

                        No matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.

                        When a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.

                        Before serializing, Quantity will be put in "canonical form". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:

                        - No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.

                        The sign will be omitted unless the number is negative.

                        Examples:

                        - 1.5 will be serialized as "1500m" - 1.5Gi will be serialized as "1536Mi"

                        Note that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.

                        Non-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)

                        This format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation.
                      x-kubernetes-int-or-string: true
                    description: "Requests describes the minimum amount of compute resources required. If Requests is omitted for a container, it defaults to Limits if that is explicitly specified, otherwise to an implementation-defined value. Requests cannot exceed Limits. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/"
                    type: object
                type: object
              server:
                default: {}
                description: Settings of the members.
                properties:
                  compaction:
                    description: >-
                      Removes old revisions of keys. By default, the members do that when they need
                      the room.
                    nullable: true
                    properties:
                      mode:
                        enum:
                        - Periodic
                        - Revision
                        type: string
                      retention:
                        description: A time such as 1h for Periodic, and a number of revisions for Revision.
                        maxLength: 20
                        pattern: ^[1-9][0-9]*[smh]?$
                        type: string
                    required:
                    - mode
                    - retention
                    type: object
                    x-kubernetes-validations:
                    - message: mode Revision keeps a number of revisions, which has no unit
                      rule: self.mode != 'Revision' || self.retention.matches('^[0-9]+$')
                  extraFlags:
                    description: >-
                      More flags, such as --heartbeat-interval=200. Those that the controller sets
                      itself are not allowed.
                    items:
                      maxLength: 500
                      pattern: ^--[a-z]
                      type: string
                    maxItems: 50
                    type: array
                    x-kubernetes-validations:
                    - message: the controller sets this flag itself
                      rule: >-
                        self.all(flag,
                        !flag.matches('^--(name|data-dir|listen-client-urls|advertise-client-urls|listen-peer-urls|initial-advertise-peer-urls|listen-metrics-urls|metrics-client-cert-auth|initial-cluster-state|initial-cluster|initial-cluster-token|require-tls|cert-file|key-file|trusted-ca-file|client-cert-auth|peer-cert-file|peer-key-file|peer-trusted-ca-file|peer-client-cert-auth|peer-cert-allowed-cn|stop-wait|quota-backend-bytes|auto-compaction-mode|auto-compaction-retention|expect-cluster-id|config-file|require-auth|root-password-file|restored-cluster-id|superseded-lineages)(=|$)'))
                    - message: "with --force-new-cluster on all members, any of them could drop the others: after a lost quorum, create a QuorateRecovery or run `kubectl quorate recover`"
                      rule: self.all(flag, !flag.startsWith('--force-new-cluster'))
                    - message: set the members' priorities in server.leaderPriorities, as in [2, 2, 0]
                      rule: self.all(flag, !flag.startsWith('--leader-priority'))
                  leaderPriorities:
                    description: |-
                      The priority of each member as the leader, by ordinal: 0 to 1000, as in [2, 2, 0]. A leader hands over to a
                      member with a higher one. Members beyond the list have 1. A change restarts the members one by one.
                    items:
                      format: int32
                      maximum: 1000.0
                      minimum: 0.0
                      type: integer
                    maxItems: 9
                    type: array
                  quota:
                    description: "How much data the cluster accepts: a whole number of Mi or Gi. By default, 2Gi, or half of a volume below 4Gi."
                    maxLength: 12
                    nullable: true
                    pattern: ^[1-9][0-9]*(Mi|Gi)$
                    type: string
                type: object
              service:
                default:
                  type: ClusterIP
                description: The Service for clients.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    type: object
                  type:
                    default: ClusterIP
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    type: string
                type: object
              storage:
                default:
                  onDelete: Keep
                  onScaleDown: Delete
                  size: 8Gi
                description: The volumes of the members.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations for the claims, likewise.
                    type: object
                  className:
                    description: |-
                      The storage class. By default, the one of the Kubernetes cluster. After a change, the members of a cluster of at
                      least three move to new volumes, one at a time.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  labels:
                    additionalProperties:
                      type: string
                    description: Labels for the claims. One that you remove here stays on the claims that exist.
                    type: object
                  onDelete:
                    default: Keep
                    description: The policy for the volumes when the cluster is deleted.
                    enum:
                    - Keep
                    - Delete
                    type: string
                  onScaleDown:
                    default: Delete
                    description: >-
                      The policy for the volume of a member that was removed because `replicas` was
                      lowered.
                    enum:
                    - Delete
                    - Keep
                    type: string
                  size:
                    default: 8Gi
                    description: "The size of each volume: a whole number of Mi, Gi or Ti. Volumes grow if their storage class allows it."
                    maxLength: 12
                    pattern: ^[1-9][0-9]*(Mi|Gi|Ti)$
                    type: string
                type: object
              tls:
                default:
                  lifetime: 1y
                  mode: Operator
                description: The certificates. All connections use them.
                properties:
                  extraHosts:
                    description: >-
                      More names and addresses for the server certificate, such as those of a load
                      balancer.
                    items:
                      maxLength: 253
                      pattern: ^(\*\.)?[-_.:A-Za-z0-9]+$
                      type: string
                    maxItems: 50
                    type: array
                  issuerRef:
                    description: "For mode CertManager: your issuer, instead of CAs for this cluster alone. It must fill ca.crt."
                    nullable: true
                    properties:
                      group:
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      kind:
                        default: Issuer
                        maxLength: 63
                        minLength: 1
                        type: string
                      name:
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  lifetime:
                    default: 1y
                    description: >-
                      How long certificates are valid, such as 1y or 90d. They are renewed when a
                      third of that is left.
                    maxLength: 8
                    pattern: ^[1-9][0-9]*[hdy]$
                    type: string
                  mode:
                    default: Operator
                    enum:
                    - Operator
                    - CertManager
                    - Secrets
                    type: string
                  secrets:
                    description: For mode Secrets. Each Secret has the entries tls.crt, tls.key and ca.crt.
                    nullable: true
                    properties:
                      client:
                        description: For the controller, as the user root.
                        maxLength: 253
                        minLength: 1
                        type: string
                      peer:
                        description: Between members.
                        maxLength: 253
                        minLength: 1
                        type: string
                      server:
                        description: For the client port of the members.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - client
                    - peer
                    - server
                    type: object
                type: object
                x-kubernetes-validations:
                - message: >-
                    the members would not trust each other while the source of their certificates
                    changes
                  rule: self.mode == oldSelf.mode
                - message: >-
                    mode Secrets needs the names of three Secrets in tls.secrets, and the other
                    modes make their own
                  rule: has(self.secrets) == (self.mode == 'Secrets')
                - message: issuerRef needs mode CertManager
                  rule: "!has(self.issuerRef) || self.mode == 'CertManager'"
                - message: >-
                    the members would not trust each other while the issuer of their certificates
                    changes
                  rule: has(self.issuerRef) == has(oldSelf.issuerRef)
                - message: with mode Secrets, your own server certificate decides the host names
                  rule: "!has(self.extraHosts) || self.mode != 'Secrets'"
              version:
                description: Another version of the default image.
                maxLength: 128
                nullable: true
                pattern: ^[A-Za-z0-9_][A-Za-z0-9_.-]*$
                type: string
            type: object
            x-kubernetes-validations:
            - message: "image names a version already: set image or version, and not both"
              rule: "!(has(self.image) && has(self.version))"
          status:
            default:
              observedGeneration: -1
            nullable: true
            properties:
              boundVolumes:
                description: The volumes that exist.
                nullable: true
                properties:
                  className:
                    maxLength: 253
                    nullable: true
                    type: string
                  mebibytes:
                    default: 0
                    description: The size of the largest claim. 0 if none is bound.
                    format: int64
                    type: integer
                type: object
              clientSecret:
                description: The Secret with endpoints, CA, certificate and key for clients.
                nullable: true
                type: string
              clusterId:
                description: The cluster's id, in hexadecimal digits.
                nullable: true
                type: string
              conditions:
                default: []
                items:
                  description: >-
                    Condition contains details for one aspect of the current state of this API
                    Resource.
                  properties:
                    lastTransitionTime:
                      description: >-
                        lastTransitionTime is the last time the condition transitioned from one status
                        to another. This should be when the underlying condition changed.  If that is not
                        known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: >-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      type: string
                    observedGeneration:
                      description: >-
                        observedGeneration represents the .metadata.generation that the condition was
                        set based upon. For instance, if .metadata.generation is currently 12, but the
                        .status.conditions[x].observedGeneration is 9, the condition is out of date with
                        respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: >-
                        reason contains a programmatic identifier indicating the reason for the
                        condition's last transition. Producers of specific condition types may define expected
                        values and meanings for this field, and whether the values are considered a
                        guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
              endpoints:
                default: []
                description: The URLs for clients.
                items:
                  type: string
                type: array
              leader:
                description: The pod of the leader.
                nullable: true
                type: string
              members:
                default: []
                items:
                  description: One member.
                  properties:
                    id:
                      default: ""
                      description: In hexadecimal digits.
                      type: string
                    name:
                      default: ""
                      description: The pod, or the member's own name if it has no pod.
                      type: string
                    role:
                      default: ""
                      description: Voter or Learner.
                      type: string
                    state:
                      default: ""
                      description: "The state that the member reports: Starts, Waits, Damaged, Serves, or Silent if it does not respond."
                      type: string
                  type: object
                type: array
              observedGeneration:
                description: The generation of the specification that this status is about.
                format: int64
                nullable: true
                type: integer
              readyReplicas:
                default: 0
                description: The members that serve clients.
                format: int32
                type: integer
              reason:
                default: ""
                description: >-
                  In one word, what the controller does, or what it waits for. The conditions say
                  more.
                type: string
              replicas:
                default: 0
                description: The pods that exist.
                format: int32
                type: integer
              selector:
                default: ""
                description: The labels of the pods, for autoscalers and `kubectl`.
                type: string
              version:
                description: The version that all members run. During an upgrade, the oldest one.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: QuorateCluster
        type: object
        x-kubernetes-validations:
        - message: "the name is too long for the host names of the members: use up to 45 letters"
          rule: self.metadata.name.size() <= 45
        - message: "the name is also the name of a service: begin with a letter, and use only lowercase letters, digits and '-'"
          rule: self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
        - message: volumes can't shrink
          rule: "int(self.spec.storage.size.substring(0, self.spec.storage.size.size() - 2)) * (self.spec.storage.size.endsWith('Ti') ? 1048576 : self.spec.storage.size.endsWith('Gi') ? 1024 : 1) >= int(oldSelf.spec.storage.size.substring(0, oldSelf.spec.storage.size.size() - 2)) * (oldSelf.spec.storage.size.endsWith('Ti') ? 1048576 : oldSelf.spec.storage.size.endsWith('Gi') ? 1024 : 1) || has(oldSelf.status) && has(oldSelf.status.boundVolumes) && int(self.spec.storage.size.substring(0, self.spec.storage.size.size() - 2)) * (self.spec.storage.size.endsWith('Ti') ? 1048576 : self.spec.storage.size.endsWith('Gi') ? 1024 : 1) >= oldSelf.status.boundVolumes.mebibytes"
        - message: name the class that the volumes should have
          rule: "(has(self.spec.storage.className) ? self.spec.storage.className : '') != '' || (has(self.spec.storage.className) ? self.spec.storage.className : '') == (has(oldSelf.spec.storage.className) ? oldSelf.spec.storage.className : '') || has(oldSelf.status) && has(oldSelf.status.boundVolumes) && (oldSelf.status.boundVolumes.mebibytes == 0 || (has(self.spec.storage.className) ? self.spec.storage.className : '') == (has(oldSelf.status.boundVolumes.className) ? oldSelf.status.boundVolumes.className : ''))"
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: quoratebackups.quorate.io
spec:
  group: quorate.io
  names:
    categories:
    - quorate
    kind: QuorateBackup
    plural: quoratebackups
    shortNames:
    - qbackup
    singular: quoratebackup
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      type: string
    - jsonPath: .spec.mode
      name: Mode
      type: string
    - jsonPath: .status.lastRestorableTime
      name: Restorable
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A continuous, scheduled or single backup of a cluster.
        properties:
          spec:
            description: A continuous, scheduled or single backup of a cluster.
            properties:
              cluster:
                description: A QuorateCluster, or a StatefulSet of the chart, in this namespace.
                maxLength: 45
                pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                type: string
              mode:
                default: Continuous
                enum:
                - Continuous
                - Scheduled
                - Once
                type: string
              replaces:
                description: >-
                  The lineage of the cluster that this one replaces, if that had another name or
                  namespace. The backup's error names it.
                maxLength: 33
                nullable: true
                pattern: ^[0-9a-f]+-[0-9a-f]+$
                type: string
              retention:
                description: >-
                  How far back moments stay restorable, such as 7d. By default, nothing is
                  deleted.
                maxLength: 10
                nullable: true
                pattern: ^[1-9][0-9]*[smhd]$
                type: string
              schedule:
                description: For mode Scheduled, in the form of cron.
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
              store:
                description: Where a backup is.
                properties:
                  caSecret:
                    description: A Secret with the entry ca.crt, if the store has a private CA.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  claim:
                    description: A PersistentVolumeClaim.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  credentialsSecret:
                    description: >-
                      A Secret whose entries become environment variables, such as AWS_ACCESS_KEY_ID
                      and AWS_ENDPOINT.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  identitySecret:
                    description: A Secret with a secret key of age in the entry identity. Only restores read it.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  path:
                    description: A directory in the claim. By default, the cluster's name.
                    maxLength: 1000
                    nullable: true
                    pattern: ^[^/.][^/]*(/[^/.][^/]*)*$
                    type: string
                  recipients:
                    description: Public keys of age to encrypt for.
                    items:
                      maxLength: 4000
                      type: string
                    maxItems: 10
                    type: array
                  serviceAccountName:
                    description: For the workload identity of a cloud.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  url:
                    description: s3://BUCKET/PREFIX, gs://… or az://…
                    maxLength: 1000
                    nullable: true
                    pattern: ^(s3|gs|az)://[^@?\s]+$
                    type: string
                type: object
                x-kubernetes-validations:
                - message: give either store.url or store.claim
                  rule: has(self.url) != has(self.claim)
              trialRestoreSchedule:
                description: >-
                  When to restore the latest state into a temporary directory, in the form of
                  cron.
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
            required:
            - cluster
            - store
            type: object
            x-kubernetes-validations:
            - message: "cluster and mode can't change: create another QuorateBackup"
              rule: self.cluster == oldSelf.cluster && self.mode == oldSelf.mode
            - message: mode Scheduled needs a schedule, and the other modes have none
              rule: has(self.schedule) == (self.mode == 'Scheduled')
            - message: a trial restore of an encrypted backup needs store.identitySecret
              rule: "!has(self.trialRestoreSchedule) || !has(self.store.recipients) || has(self.store.identitySecret)"
          status:
            default:
              observedGeneration: -1
            nullable: true
            properties:
              conditions:
                default: []
                items:
                  description: >-
                    Condition contains details for one aspect of the current state of this API
                    Resource.
                  properties:
                    lastTransitionTime:
                      description: >-
                        lastTransitionTime is the last time the condition transitioned from one status
                        to another. This should be when the underlying condition changed.  If that is not
                        known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: >-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      type: string
                    observedGeneration:
                      description: >-
                        observedGeneration represents the .metadata.generation that the condition was
                        set based upon. For instance, if .metadata.generation is currently 12, but the
                        .status.conditions[x].observedGeneration is 9, the condition is out of date with
                        respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: >-
                        reason contains a programmatic identifier indicating the reason for the
                        condition's last transition. Producers of specific condition types may define expected
                        values and meanings for this field, and whether the values are considered a
                        guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
              lastError:
                description: Why the last Job has failed.
                nullable: true
                type: string
              lastRestorableRevision:
                format: int64
                nullable: true
                type: integer
              lastRestorableTime:
                description: The last moment that can be restored.
                nullable: true
                type: string
              location:
                description: Where that moment is stored.
                nullable: true
                type: string
              observedGeneration:
                default: 0
                format: int64
                type: integer
            type: object
        required:
        - spec
        title: QuorateBackup
        type: object
        x-kubernetes-validations:
        - message: "the name is also part of the names of pods: use up to 40 letters, and no dot"
          rule: self.metadata.name.size() <= 40 && !self.metadata.name.contains('.')
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: quoraterestores.quorate.io
spec:
  group: quorate.io
  names:
    categories:
    - quorate
    kind: QuorateRestore
    plural: quoraterestores
    shortNames:
    - qrestore
    singular: quoraterestore
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Fills a new cluster with data, or replaces those of a running one.
        properties:
          spec:
            description: Fills a new cluster with data, or replaces those of a running one.
            properties:
              cluster:
                description: A QuorateCluster, or a StatefulSet of the chart, in this namespace.
                maxLength: 45
                pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                type: string
              from:
                properties:
                  backup:
                    description: A backup, by default at its latest moment.
                    nullable: true
                    properties:
                      revision:
                        format: int64
                        minimum: 1.0
                        nullable: true
                        type: integer
                      store:
                        description: Where a backup is.
                        properties:
                          caSecret:
                            description: A Secret with the entry ca.crt, if the store has a private CA.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          claim:
                            description: A PersistentVolumeClaim.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          credentialsSecret:
                            description: >-
                              A Secret whose entries become environment variables, such as AWS_ACCESS_KEY_ID
                              and AWS_ENDPOINT.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          identitySecret:
                            description: A Secret with a secret key of age in the entry identity. Only restores read it.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          path:
                            description: A directory in the claim. By default, the cluster's name.
                            maxLength: 1000
                            nullable: true
                            pattern: ^[^/.][^/]*(/[^/.][^/]*)*$
                            type: string
                          recipients:
                            description: Public keys of age to encrypt for.
                            items:
                              maxLength: 4000
                              type: string
                            maxItems: 10
                            type: array
                          serviceAccountName:
                            description: For the workload identity of a cloud.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          url:
                            description: s3://BUCKET/PREFIX, gs://… or az://…
                            maxLength: 1000
                            nullable: true
                            pattern: ^(s3|gs|az)://[^@?\s]+$
                            type: string
                        type: object
                        x-kubernetes-validations:
                        - message: give either store.url or store.claim
                          rule: has(self.url) != has(self.claim)
                      time:
                        description: With a zone, such as 2026-01-31T08:15:00Z.
                        maxLength: 40
                        nullable: true
                        pattern: ^\d{4}-\d\d-\d\dT[0-9:.]+(Z|[-+]\d\d:\d\d)$
                        type: string
                    required:
                    - store
                    type: object
                    x-kubernetes-validations:
                    - message: give time or revision, and not both
                      rule: "!(has(self.time) && has(self.revision))"
                  etcd:
                    description: A running cluster of etcd or Quorate.
                    nullable: true
                    properties:
                      caSecret:
                        description: A Secret with the entry ca.crt.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      certificateSecret:
                        description: A Secret with the entries tls.crt and tls.key.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      endpoints:
                        description: URLs, separated by commas.
                        maxLength: 2000
                        pattern: ^https?://[^,\s]+(,https?://[^,\s]+)*$
                        type: string
                      partial:
                        description: Goes on although v2 keys, users or tenant limits stay behind.
                        nullable: true
                        type: boolean
                      rootPassword:
                        description: The password of root, if that cluster requires logins.
                        nullable: true
                        properties:
                          key:
                            default: password
                            maxLength: 253
                            minLength: 1
                            type: string
                          secret:
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - secret
                        type: object
                      stopWrites:
                        description: Makes that cluster reject writes at the cutover, so that none is lost.
                        type: boolean
                    required:
                    - endpoints
                    - stopWrites
                    type: object
                  previous:
                    description: Data that an earlier restore or recovery has set aside.
                    nullable: true
                    properties:
                      name:
                        description: status.previousData of that task.
                        maxLength: 60
                        pattern: ^[a-z]+-[0-9a-f]+(\.[0-9]+)?$
                        type: string
                      pod:
                        description: The pod whose volume has them.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    - pod
                    type: object
                  snapshot:
                    description: A snapshot file of etcd or Quorate.
                    nullable: true
                    properties:
                      claim:
                        description: A PersistentVolumeClaim.
                        maxLength: 253
                        minLength: 1
                        type: string
                      path:
                        description: The file in it.
                        maxLength: 1000
                        minLength: 1
                        type: string
                    required:
                    - claim
                    - path
                    type: object
                type: object
                x-kubernetes-validations:
                - message: give one of backup, snapshot, etcd and previous
                  rule: "[has(self.backup), has(self.snapshot), has(self.etcd), has(self.previous)].exists_one(is, is)"
              replaceData:
                default: false
                description: |-
                  Required unless the cluster is waiting for a restore. It counts once, for ten minutes, and only for the
                  data that the cluster has now. These are kept in the volumes.
                type: boolean
            required:
            - cluster
            - from
            type: object
            x-kubernetes-validations:
            - message: "cluster and from can't change: create another QuorateRestore"
              rule: self.cluster == oldSelf.cluster && self.from == oldSelf.from
          status:
            default:
              observedGeneration: -1
            nullable: true
            properties:
              clusterId:
                description: The id of the restored cluster.
                nullable: true
                type: string
              conditions:
                default: []
                items:
                  description: >-
                    Condition contains details for one aspect of the current state of this API
                    Resource.
                  properties:
                    lastTransitionTime:
                      description: >-
                        lastTransitionTime is the last time the condition transitioned from one status
                        to another. This should be when the underlying condition changed.  If that is not
                        known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: >-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      type: string
                    observedGeneration:
                      description: >-
                        observedGeneration represents the .metadata.generation that the condition was
                        set based upon. For instance, if .metadata.generation is currently 12, but the
                        .status.conditions[x].observedGeneration is 9, the condition is out of date with
                        respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: >-
                        reason contains a programmatic identifier indicating the reason for the
                        condition's last transition. Producers of specific condition types may define expected
                        values and meanings for this field, and whether the values are considered a
                        guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
              observedGeneration:
                default: 0
                format: int64
                type: integer
              oldPods:
                description: The uids of the pods that may have to restart.
                items:
                  type: string
                nullable: true
                type: array
              phase:
                default: Pending
                enum:
                - Pending
                - Staging
                - Switching
                - Joining
                - Completed
                - Failed
                type: string
              pod:
                description: The first member of the restored cluster.
                nullable: true
                type: string
              previousData:
                description: The directory below previous/ in the volumes that has the replaced data.
                nullable: true
                type: string
              time:
                description: The moment that was restored from a backup.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: QuorateRestore
        type: object
        x-kubernetes-validations:
        - message: "the name is also part of the names of pods: use up to 40 letters, and no dot"
          rule: self.metadata.name.size() <= 40 && !self.metadata.name.contains('.')
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: quoraterecoveries.quorate.io
spec:
  group: quorate.io
  names:
    categories:
    - quorate
    kind: QuorateRecovery
    plural: quoraterecoveries
    shortNames:
    - qrecovery
    singular: quoraterecovery
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.confirmWith
      name: Confirm with
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Rebuilds a cluster from one survivor after its majority is lost.
        properties:
          spec:
            description: Rebuilds a cluster from one survivor after its majority is lost.
            properties:
              cluster:
                description: A QuorateCluster, or a StatefulSet of the chart, in this namespace.
                maxLength: 45
                pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                type: string
              confirm:
                description: >-
                  Nothing changes until this equals status.confirmWith. It expires after ten
                  minutes.
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
              survivor:
                description: The pod to continue from. By default, the one with the longest log.
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
            required:
            - cluster
            type: object
            x-kubernetes-validations:
            - message: cluster can't change
              rule: self.cluster == oldSelf.cluster
          status:
            default:
              observedGeneration: -1
            nullable: true
            properties:
              conditions:
                default: []
                items:
                  description: >-
                    Condition contains details for one aspect of the current state of this API
                    Resource.
                  properties:
                    lastTransitionTime:
                      description: >-
                        lastTransitionTime is the last time the condition transitioned from one status
                        to another. This should be when the underlying condition changed.  If that is not
                        known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: >-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      type: string
                    observedGeneration:
                      description: >-
                        observedGeneration represents the .metadata.generation that the condition was
                        set based upon. For instance, if .metadata.generation is currently 12, but the
                        .status.conditions[x].observedGeneration is 9, the condition is out of date with
                        respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: >-
                        reason contains a programmatic identifier indicating the reason for the
                        condition's last transition. Producers of specific condition types may define expected
                        values and meanings for this field, and whether the values are considered a
                        guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
              confirmWith:
                description: >-
                  Names the survivor, its lineage and the end of its log, so it confirms only
                  this loss.
                nullable: true
                type: string
              lineage:
                description: The history that the recovery ends.
                nullable: true
                type: string
              observedGeneration:
                default: 0
                format: int64
                type: integer
              oldPods:
                description: The uids of the pods that may have to restart.
                items:
                  type: string
                nullable: true
                type: array
              phase:
                default: Pending
                enum:
                - Pending
                - Forcing
                - Switching
                - Joining
                - Completed
                - Failed
                type: string
              pod:
                description: The survivor that the cluster continues from.
                nullable: true
                type: string
              previousData:
                description: The directory below previous/ in the volumes that has the other survivors' data.
                nullable: true
                type: string
              survivors:
                default: []
                description: The longest log first.
                items:
                  description: A pod with data, and the end of its log.
                  properties:
                    index:
                      default: 0
                      format: int64
                      type: integer
                    pod:
                      default: ""
                      type: string
                    term:
                      default: 0
                      format: int64
                      type: integer
                  type: object
                type: array
            type: object
        required:
        - spec
        title: QuorateRecovery
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: quorateusers.quorate.io
spec:
  group: quorate.io
  names:
    categories:
    - quorate
    kind: QuorateUser
    plural: quorateusers
    shortNames:
    - quser
    singular: quorateuser
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      type: string
    - jsonPath: .status.secret
      name: Secret
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A user of a cluster for one application, with its permissions and a Secret.
        properties:
          spec:
            description: A user of a cluster for one application, with its permissions and a Secret.
            properties:
              cluster:
                description: A QuorateCluster, or a StatefulSet of the chart, in this namespace.
                maxLength: 45
                pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                type: string
              limits:
                description: Keeps the application from stopping the others. A figure of 0 means no limit.
                nullable: true
                properties:
                  leases:
                    description: In the cluster.
                    format: int32
                    maximum: 1000000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  quotas:
                    description: They apply to all writers of a prefix.
                    items:
                      properties:
                        keys:
                          format: int32
                          maximum: 1000000000.0
                          minimum: 0.0
                          nullable: true
                          type: integer
                        prefix:
                          description: All keys that begin with this text.
                          maxLength: 1000
                          minLength: 1
                          type: string
                        size:
                          description: Of the live keys and values, such as 100Mi.
                          maxLength: 16
                          nullable: true
                          pattern: ^([0-9]{1,6}(\.[0-9]+)?([KMGT]i|[kMGT])|0|[1-9][0-9]*)$
                          type: string
                      required:
                      - prefix
                      type: object
                      x-kubernetes-validations:
                      - message: a quota needs size or keys
                        rule: has(self.size) || has(self.keys)
                    maxItems: 50
                    type: array
                    x-kubernetes-list-map-keys:
                    - prefix
                    x-kubernetes-list-type: map
                  requestsPerSecond:
                    description: At each member.
                    format: int32
                    maximum: 1000000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  watchers:
                    description: At each member.
                    format: int32
                    maximum: 1000000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                type: object
              permissions:
                items:
                  properties:
                    access:
                      default: ReadWrite
                      enum:
                      - Read
                      - ReadWrite
                      type: string
                    prefix:
                      description: All keys that begin with this text.
                      maxLength: 1000
                      minLength: 1
                      type: string
                  required:
                  - prefix
                  type: object
                maxItems: 50
                minItems: 1
                type: array
              secretTemplate:
                description: >-
                  Metadata for the Secret, such as the annotations with which a replicator copies
                  it to another namespace.
                nullable: true
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    type: object
                  labels:
                    additionalProperties:
                      type: string
                    type: object
                type: object
            required:
            - cluster
            - permissions
            type: object
            x-kubernetes-validations:
            - message: cluster can't change
              rule: self.cluster == oldSelf.cluster
          status:
            default:
              observedGeneration: -1
            nullable: true
            properties:
              conditions:
                default: []
                items:
                  description: >-
                    Condition contains details for one aspect of the current state of this API
                    Resource.
                  properties:
                    lastTransitionTime:
                      description: >-
                        lastTransitionTime is the last time the condition transitioned from one status
                        to another. This should be when the underlying condition changed.  If that is not
                        known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: >-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      type: string
                    observedGeneration:
                      description: >-
                        observedGeneration represents the .metadata.generation that the condition was
                        set based upon. For instance, if .metadata.generation is currently 12, but the
                        .status.conditions[x].observedGeneration is 9, the condition is out of date with
                        respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: >-
                        reason contains a programmatic identifier indicating the reason for the
                        condition's last transition. Producers of specific condition types may define expected
                        values and meanings for this field, and whether the values are considered a
                        guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
              observedGeneration:
                default: 0
                format: int64
                type: integer
              secret:
                description: The Secret with the endpoints and the credentials.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: QuorateUser
        type: object
        x-kubernetes-validations:
        - message: "the name is that of the user: use up to 63 letters, and none of root, quorate-server and quorate-peer"
          rule: >-
            self.metadata.name.size() <= 63 && !(self.metadata.name in ['root',
            'quorate-server', 'quorate-peer'])
    served: true
    storage: true
    subresources:
      status: {}
