---
apiVersion: v1
automountServiceAccountToken: false
kind: ServiceAccount
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: solo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: solo
  name: solo
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: solo
    uid: 11111111-2222-3333-4444-555555555555
---
apiVersion: v1
data:
  ca.crt: Y2VydGlmaWNhdGUgb2YgdGhlIGF1dGhvcml0eQ==
  ca.key: a2V5IG9mIHRoZSBhdXRob3JpdHk=
kind: Secret
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: solo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: solo
  name: solo-ca
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: solo
    uid: 11111111-2222-3333-4444-555555555555
type: Opaque
---
apiVersion: v1
data:
  ca.crt: Y2VydGlmaWNhdGUgb2YgdGhlIGF1dGhvcml0eQ==
  tls.crt: Y2VydGlmaWNhdGUgb2Ygc2VydmVy
  tls.key: a2V5IG9mIHNlcnZlcg==
kind: Secret
metadata:
  annotations:
    tidemill.dev/certificates-expire: "{\"tls\":\"2028-01-01T00:00:00Z\"}"
    tidemill.dev/peer-authority: d91503fbfa974cd28bb1bc3cc7942f92
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: solo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: solo
  name: solo-admin-tls
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: solo
    uid: 11111111-2222-3333-4444-555555555555
type: Opaque
---
apiVersion: v1
data:
  ca.crt: Y2VydGlmaWNhdGUgb2YgdGhlIGF1dGhvcml0eQ==
  tls.crt: Y2VydGlmaWNhdGUgb2YgY2xpZW50
  tls.key: a2V5IG9mIGNsaWVudA==
kind: Secret
metadata:
  annotations:
    tidemill.dev/certificates-expire: "{\"tls\":\"2028-01-01T00:00:00Z\"}"
    tidemill.dev/peer-authority: d91503fbfa974cd28bb1bc3cc7942f92
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: solo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: solo
  name: solo-admin-client
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: solo
    uid: 11111111-2222-3333-4444-555555555555
type: Opaque
---
apiVersion: v1
data:
  broker.yaml: |
    admin:
      address: 0.0.0.0:8080
      tls:
        address: 0.0.0.0:8443
        adminCommonNames:
        - admin
        caFile: /etc/tidemill-admin-tls/ca.crt
        certificateFile: /etc/tidemill-admin-tls/tls.crt
        keyFile: /etc/tidemill-admin-tls/tls.key
    auth:
      anonymous: true
    cluster: solo
    data:
      directory: /var/lib/tidemill
    embedded:
      partitionGroups: 16
      partitions: 32
    listeners:
    - address: 0.0.0.0:1883
      name: mqtt
      protocol: mqtt
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: solo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: solo
  name: solo-config
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: solo
    uid: 11111111-2222-3333-4444-555555555555
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: solo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: solo
  name: solo-peers
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: solo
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
    tidemill.dev/cluster: solo
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: solo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: solo
  name: solo-mqtt
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: solo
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
    tidemill.dev/cluster: solo
  type: ClusterIP
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: solo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: solo
  name: solo-admin
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: solo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  ports:
  - name: https
    port: 8443
    protocol: TCP
    targetPort: 8443
  selector:
    app.kubernetes.io/component: broker
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: solo
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  annotations:
    tidemill.dev/last-ready-image: ""
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: solo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: solo
  name: solo
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: solo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  podManagementPolicy: Parallel
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: broker
      app.kubernetes.io/name: tidemill
      tidemill.dev/cluster: solo
  serviceName: solo-peers
  template:
    metadata:
      annotations:
        tidemill.dev/config-hash: 25ecd30dbee72236ef3c125f9789f3ed
        tidemill.dev/peer-authority: d91503fbfa974cd28bb1bc3cc7942f92
        tidemill.dev/pod-defaults: "1"
      labels:
        app.kubernetes.io/component: broker
        app.kubernetes.io/instance: solo
        app.kubernetes.io/managed-by: tidemill-operator
        app.kubernetes.io/name: tidemill
        tidemill.dev/cluster: solo
    spec:
      automountServiceAccountToken: false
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
        - containerPort: 8443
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
            cpu: 500m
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
        - mountPath: /etc/tidemill-admin-tls
          name: admin-tls
          readOnly: true
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: solo
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: broker
            app.kubernetes.io/name: tidemill
            tidemill.dev/cluster: solo
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - configMap:
          name: solo-config
        name: config
      - name: admin-tls
        secret:
          defaultMode: 288
          secretName: solo-admin-tls
  updateStrategy:
    type: OnDelete
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      labels:
        app.kubernetes.io/component: broker
        app.kubernetes.io/name: tidemill
        tidemill.dev/cluster: solo
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 20Gi
      storageClassName: fast
