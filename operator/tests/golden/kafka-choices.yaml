---
apiVersion: tidemill.dev/v1alpha1
kind: MqttCluster
metadata:
  generation: 4
  name: demo
  namespace: messaging
  uid: 11111111-2222-3333-4444-555555555555
spec:
  auth:
    anonymous: true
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
      secretName: tidemill
      username: devices
    tls:
      caSecretName: kafka-cluster-ca-cert
      secretName: tidemill
    topicManagement: Managed
    topicPrefix: iot
  limits:
    connections: 20000
    inFlight: 50
    mailboxBytes: 262144
    mailboxMessages: 500
    maximumPacketBytes: 65536
    pendingConnections: 20000
    receiveMaximum: 200
    subscriptions: 100
    topicLevels: 128
  listeners:
  - name: mqtt
    port: 1883
    protocol: mqtt
    service:
      type: ClusterIP
  membership:
    leaseDurationSecs: 20
    renewIntervalSecs: 5
    stopAfterSecs: 15
    strictIdentity: true
  mqtt:
    checkPayloadFormat: true
    maximumKeepAliveSecs: 60
    responseInformation: answers/{clientId}
    sysIntervalSecs: 30
  replicas: 3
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
