# A single broker that stores messages and state on a persistent volume. It does not need Kafka.
apiVersion: tidemill.dev/v1alpha1
kind: MqttCluster
metadata:
  name: solo
spec:
  replicas: 1
  embedded: {}
  storage:
    size: 8Gi
  auth:
    anonymous: true
