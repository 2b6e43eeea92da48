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
apiVersion: apps/v1
kind: StatefulSet
metadata:
  annotations:
    tidemill.dev/config-hash-version: "2"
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
