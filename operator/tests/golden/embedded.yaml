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
  broker.yaml: |
    admin:
      address: 0.0.0.0:8080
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
        tidemill.dev/config-hash: 9250bbf6b7ea6588bb30b9fc93f058a6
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
