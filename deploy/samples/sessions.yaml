# Three brokers for devices that are often offline, with queue limits and dead letters.
apiVersion: tidemill.dev/v1alpha1
kind: MqttCluster
metadata:
  name: devices
spec:
  replicas: 3
  kafka:
    bootstrapServers: kafka.kafka.svc:9092
  sessions:
    maxExpirySecs: 2592000
    queue:
      messages: 20000
      bytes: 67108864
      ageSecs: 604800
      # Subscribe to $dead/# to receive the messages that exceed the limits.
      policy: deadLetter
    maxDeliveries: 10
    # Limit the backlog replay rate, so that new messages are not delayed when many devices reconnect after an outage.
    replayPerSession: 500
    replayTotal: 20000
  auth:
    anonymous: true
