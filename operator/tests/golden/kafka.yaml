---
apiVersion: v1
automountServiceAccountToken: false
kind: ServiceAccount
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
  name: demo
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
  name: demo
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
rules:
- apiGroups:
  - coordination.k8s.io
  resources:
  - leases
  verbs:
  - get
  - list
  - watch
- apiGroups:
  - coordination.k8s.io
  resourceNames:
  - demo.member.demo-0
  - demo.member.demo-1
  - demo.member.demo-2
  - demo.pg.0
  - demo.pg.1
  - demo.pg.10
  - demo.pg.11
  - demo.pg.12
  - demo.pg.13
  - demo.pg.14
  - demo.pg.15
  - demo.pg.2
  - demo.pg.3
  - demo.pg.4
  - demo.pg.5
  - demo.pg.6
  - demo.pg.7
  - demo.pg.8
  - demo.pg.9
  - demo.view
  resources:
  - leases
  verbs:
  - update
- apiGroups:
  - ""
  resources:
  - pods
  verbs:
  - get
  - list
  - watch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
  name: demo
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: demo
subjects:
- kind: ServiceAccount
  name: demo
  namespace: messaging
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
    tidemill.dev/lease: member
  name: demo.member.demo-0
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  leaseTransitions: 0
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
    tidemill.dev/lease: member
  name: demo.member.demo-1
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  leaseTransitions: 0
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
    tidemill.dev/lease: member
  name: demo.member.demo-2
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  leaseTransitions: 0
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
    tidemill.dev/lease: partition-group
  name: demo.pg.0
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  leaseTransitions: 1
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
    tidemill.dev/lease: partition-group
  name: demo.pg.1
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  leaseTransitions: 1
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
    tidemill.dev/lease: partition-group
  name: demo.pg.2
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  leaseTransitions: 1
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
    tidemill.dev/lease: partition-group
  name: demo.pg.3
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  leaseTransitions: 1
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
    tidemill.dev/lease: partition-group
  name: demo.pg.4
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  leaseTransitions: 1
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
    tidemill.dev/lease: partition-group
  name: demo.pg.5
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  leaseTransitions: 1
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
    tidemill.dev/lease: partition-group
  name: demo.pg.6
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  leaseTransitions: 1
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
    tidemill.dev/lease: partition-group
  name: demo.pg.7
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  leaseTransitions: 1
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
    tidemill.dev/lease: partition-group
  name: demo.pg.8
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  leaseTransitions: 1
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
    tidemill.dev/lease: partition-group
  name: demo.pg.9
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  leaseTransitions: 1
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
    tidemill.dev/lease: partition-group
  name: demo.pg.10
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  leaseTransitions: 1
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
    tidemill.dev/lease: partition-group
  name: demo.pg.11
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  leaseTransitions: 1
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
    tidemill.dev/lease: partition-group
  name: demo.pg.12
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  leaseTransitions: 1
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
    tidemill.dev/lease: partition-group
  name: demo.pg.13
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  leaseTransitions: 1
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
    tidemill.dev/lease: partition-group
  name: demo.pg.14
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  leaseTransitions: 1
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
    tidemill.dev/lease: partition-group
  name: demo.pg.15
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  leaseTransitions: 1
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
    tidemill.dev/lease: view
  name: demo.view
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  leaseTransitions: 0
---
apiVersion: v1
data:
  ca.crt: Y2VydGlmaWNhdGUgb2YgdGhlIGF1dGhvcml0eQ==
  ca.key: a2V5IG9mIHRoZSBhdXRob3JpdHk=
kind: Secret
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
  name: demo-ca
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
type: Opaque
---
apiVersion: v1
data:
  ca.crt: Y2VydGlmaWNhdGUgb2YgdGhlIGF1dGhvcml0eQ==
  demo-0.crt: Y2VydGlmaWNhdGUgb2YgZGVtby0w
  demo-0.key: a2V5IG9mIGRlbW8tMA==
  demo-1.crt: Y2VydGlmaWNhdGUgb2YgZGVtby0x
  demo-1.key: a2V5IG9mIGRlbW8tMQ==
  demo-2.crt: Y2VydGlmaWNhdGUgb2YgZGVtby0y
  demo-2.key: a2V5IG9mIGRlbW8tMg==
kind: Secret
metadata:
  annotations:
    tidemill.dev/certificates-expire: "{\"demo-0\":\"2028-01-01T00:00:00Z\",\"demo-1\":\"2028-01-01T00:00:00Z\",\"demo-2\":\"2028-01-01T00:00:00Z\"}"
    tidemill.dev/peer-authority: d91503fbfa974cd28bb1bc3cc7942f92
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
  name: demo-peer-tls
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
type: Opaque
---
apiVersion: v1
data:
  broker.yaml: |
    admin:
      address: 0.0.0.0:8080
    auth:
      anonymous: true
    cluster: demo
    coordination: kubernetes
    data:
      directory: /var/lib/tidemill
    kafka:
      bootstrapServers: kafka:9092
      minInSyncReplicas: 2
      partitionGroups: 16
      partitions: 32
      replicationFactor: 3
      topicPrefix: messaging.demo
    listeners:
    - address: 0.0.0.0:1883
      name: mqtt
      protocol: mqtt
    membership:
      namespace: messaging
    peers:
      tls:
        caFile: /etc/tidemill-tls/ca.crt
        certificateFile: /etc/tidemill-tls/${TIDEMILL_MEMBER}.crt
        keyFile: /etc/tidemill-tls/${TIDEMILL_MEMBER}.key
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
  name: demo-config
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
  name: demo-peers
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  clusterIP: None
  ports:
  - appProtocol: tcp
    name: peers
    port: 7883
    protocol: TCP
    targetPort: peers
  - name: admin
    port: 8080
    protocol: TCP
    targetPort: admin
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: broker
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
  name: demo-mqtt
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  ports:
  - appProtocol: tcp
    name: mqtt
    port: 1883
    protocol: TCP
    targetPort: mqtt
  selector:
    app.kubernetes.io/component: broker
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
  type: ClusterIP
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
  name: demo
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: broker
      app.kubernetes.io/name: tidemill
      tidemill.dev/cluster: demo
  unhealthyPodEvictionPolicy: AlwaysAllow
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  annotations:
    tidemill.dev/last-ready-image: ""
    tidemill.dev/partition-groups: "16"
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
  name: demo
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  podManagementPolicy: Parallel
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/component: broker
      app.kubernetes.io/name: tidemill
      tidemill.dev/cluster: demo
  serviceName: demo-peers
  template:
    metadata:
      annotations:
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: data
        tidemill.dev/config-hash: 94e30a03cff220e3686bfd22b37e9ccb
        tidemill.dev/peer-authority: d91503fbfa974cd28bb1bc3cc7942f92
        tidemill.dev/pod-defaults: "1"
      labels:
        app.kubernetes.io/component: broker
        app.kubernetes.io/instance: demo
        app.kubernetes.io/managed-by: tidemill-operator
        app.kubernetes.io/name: tidemill
        tidemill.dev/cluster: demo
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: broker
                  app.kubernetes.io/name: tidemill
                  tidemill.dev/cluster: demo
              topologyKey: topology.kubernetes.io/zone
            weight: 100
      automountServiceAccountToken: true
      containers:
      - args:
        - serve
        - --config
        - /etc/tidemill/broker.yaml
        env:
        - name: TIDEMILL_MEMBER
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: TIDEMILL_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: TIDEMILL_POD_UID
          valueFrom:
            fieldRef:
              fieldPath: metadata.uid
        - name: TIDEMILL_POD_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        image: tidemill/broker:0.3.0
        imagePullPolicy: IfNotPresent
        livenessProbe:
          failureThreshold: 3
          httpGet:
            path: /healthz
            port: admin
          periodSeconds: 10
          timeoutSeconds: 3
        name: broker
        ports:
        - containerPort: 1883
          name: mqtt
          protocol: TCP
        - containerPort: 7883
          name: peers
          protocol: TCP
        - containerPort: 8080
          name: admin
          protocol: TCP
        readinessProbe:
          failureThreshold: 2
          httpGet:
            path: /readyz
            port: admin
          periodSeconds: 2
          timeoutSeconds: 3
        resources:
          requests:
            cpu: 100m
            memory: 256Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 150
          httpGet:
            path: /healthz
            port: admin
          periodSeconds: 2
          timeoutSeconds: 3
        volumeMounts:
        - mountPath: /etc/tidemill
          name: config
          readOnly: true
        - mountPath: /var/lib/tidemill
          name: data
        - mountPath: /etc/tidemill-tls
          name: peer-tls
          readOnly: true
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: demo
      terminationGracePeriodSeconds: 95
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: broker
            app.kubernetes.io/name: tidemill
            tidemill.dev/cluster: demo
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - configMap:
          name: demo-config
        name: config
      - name: peer-tls
        secret:
          defaultMode: 288
          secretName: demo-peer-tls
      - emptyDir:
          sizeLimit: 1Gi
        name: data
  updateStrategy:
    type: OnDelete
