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
      client:
        socket.timeout.ms: "20000"
      compression: lz4
      minInSyncReplicas: 3
      partitionGroups: 8
      partitions: 64
      rack: zone-a
      replicationFactor: 5
      sasl:
        mechanism: SCRAM-SHA-512
        passwordFile: /etc/tidemill-kafka/password
        username: devices
      tls:
        caFile: /etc/tidemill-kafka/ca.crt
        certificateFile: /etc/tidemill-kafka/user.crt
        keyFile: /etc/tidemill-kafka/user.key
      topicPrefix: iot
    limits:
      connections: 20000
      inFlight: 50
      mailboxBytes: 262144
      mailboxMessages: 500
      maximumPacketBytes: 65536
      receiveMaximum: 200
      subscriptions: 100
    listeners:
    - address: 0.0.0.0:1883
      name: mqtt
      protocol: mqtt
    membership:
      leaseDurationSecs: 20
      namespace: messaging
      renewIntervalSecs: 5
      stopAfterSecs: 15
      strictIdentity: true
    mqtt:
      checkPayloadFormat: true
      maximumKeepAliveSecs: 60
      responseInformation: answers/{clientId}
      sysIntervalSecs: 30
    peers:
      tls:
        caFile: /etc/tidemill-tls/ca.crt
        certificateFile: /etc/tidemill-tls/${TIDEMILL_MEMBER}.crt
        keyFile: /etc/tidemill-tls/${TIDEMILL_MEMBER}.key
    sessions:
      maxDeliveries: 5
      maxExpirySecs: 86400
      parkAfterSecs: 600
      queue:
        ageSecs: 43200
        bytes: 67108864
        deadLetterTopic: lost/{clientId}
        messages: 50000
        policy: deadLetter
      replayPerSession: 1000
      replayTotal: 20000
    threads: 3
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
    tidemill.dev/partition-groups: "8"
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
        tidemill.dev/config-hash: bba9e43021e46e64599cb34117aab7e1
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
        - mountPath: /etc/tidemill-kafka
          name: kafka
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
      - name: kafka
        projected:
          defaultMode: 288
          sources:
          - secret:
              items:
              - key: ca.crt
                path: ca.crt
              name: kafka-cluster-ca-cert
          - secret:
              items:
              - key: user.crt
                path: user.crt
              name: tidemill
          - secret:
              items:
              - key: user.key
                path: user.key
              name: tidemill
          - secret:
              items:
              - key: password
                path: password
              name: tidemill
      - emptyDir:
          sizeLimit: 1Gi
        name: data
  updateStrategy:
    type: OnDelete
