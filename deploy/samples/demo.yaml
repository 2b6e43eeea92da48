# Three brokers on the single-node Kafka that `make demo` starts.
# With a replication factor of 1, a power failure can lose acknowledged messages.
apiVersion: tidemill.dev/v1alpha1
kind: MqttCluster
metadata:
  name: demo
spec:
  replicas: 3
  kafka:
    bootstrapServers: 10.88.0.1:9092
    replicationFactor: 1
    minInSyncReplicas: 1
  auth:
    anonymous: true
  bridges:
    - name: backend
      kafka: {}
      createTopics: {partitions: 4}
      out:
        - {filter: "telemetry/#", topic: telemetry}
      in:
        - {from: commands, topic: "devices/${key}/cmd", start: earliest}
