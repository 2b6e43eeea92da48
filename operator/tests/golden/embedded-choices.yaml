---
apiVersion: tidemill.dev/v1alpha1
kind: MqttCluster
metadata:
  generation: 4
  name: solo
  namespace: messaging
  uid: 11111111-2222-3333-4444-555555555555
spec:
  auth:
    anonymous: true
  embedded:
    durability: interval
    partitionGroups: 4
    partitions: 8
    syncIntervalMs: 20
  limits:
    connections: 20000
    inFlight: 50
    mailboxBytes: 262144
    mailboxMessages: 500
    maximumPacketBytes: 65536
    pendingConnections: 20000
    publisherDelayMs: 2000
    receiveMaximum: 200
    retainedBytes: 1073741824
    subscriptions: 100
    topicLevels: 128
  listeners:
  - name: mqtt
    port: 1883
    protocol: mqtt
    service:
      type: ClusterIP
  mqtt:
    checkPayloadFormat: true
    maximumKeepAliveSecs: 60
    responseInformation: answers/{clientId}
    sysIntervalSecs: 30
  replicas: 1
  resources:
    requests:
      cpu: 500m
      memory: 256Mi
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
  sharedSubscriptions:
    groups:
    - name: orders-eu
      strategy: sticky
    - name: orders-*
      strategy: hashTopic
    strategy: leastInFlight
  storage:
    size: 20Gi
    storageClassName: fast
  threads: 3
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
      durability: interval
      partitionGroups: 4
      partitions: 8
      syncIntervalMs: 20
    limits:
      connections: 20000
      inFlight: 50
      mailboxBytes: 262144
      mailboxMessages: 500
      maximumPacketBytes: 65536
      publisherDelayMs: 2000
      receiveMaximum: 200
      retainedBytes: 1073741824
      subscriptions: 100
    listeners:
    - address: 0.0.0.0:1883
      name: mqtt
      protocol: mqtt
    mqtt:
      checkPayloadFormat: true
      maximumKeepAliveSecs: 60
      responseInformation: answers/{clientId}
      sysIntervalSecs: 30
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
    sharedSubscriptions:
      groups:
      - name: orders-eu
        strategy: sticky
      - name: orders-*
        strategy: hashTopic
      strategy: leastInFlight
    threads: 3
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
