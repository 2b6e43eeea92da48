# Two streams. The stream chat archives old messages to S3. The stream push delivers each message at most three times.
# Create the Secret for the archive first:
#   kubectl create secret generic bucket --from-file=credentials
# The file credentials contains the lines AWS_ACCESS_KEY_ID=… and AWS_SECRET_ACCESS_KEY=….
apiVersion: tidemill.dev/v1alpha1
kind: MqttCluster
metadata:
  name: chat
spec:
  replicas: 3
  kafka:
    bootstrapServers: kafka.kafka.svc:9092
  listeners:
    - {name: mqtt, port: 1883}
    - {name: http, protocol: http, port: 8085}
  streams:
    - name: chat
      filters: ["chat/#"]
      archive:
        url: s3://my-bucket/mqtt
        region: eu-central-1
        credentialsFile: {secretName: bucket, key: credentials}
    - name: push
      filters: ["push/+"]
      partitions: 4
      deliveries: 3
      retention: {time: 3d}
