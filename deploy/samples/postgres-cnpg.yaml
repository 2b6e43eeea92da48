# Three brokers on a highly available PostgreSQL. Requires the CloudNativePG operator, version 1.28 or later.
# CloudNativePG creates the Service db-rw and the Secrets db-app and db-ca. The brokers start when the Secrets exist.
# MQTT clients need no password.
apiVersion: postgresql.cnpg.io/v1
kind: Cluster
metadata:
  name: db
spec:
  instances: 3
  postgresql:
    parameters:
      max_connections: "200"
      wal_sender_timeout: 5s
    synchronous:
      # A commit waits for one of the two standbys, also if none is available.
      method: any
      number: 1
      dataDurability: required
      # A standby is promoted only if it is certain to have all commits.
      failoverQuorum: true
  primaryUpdateMethod: switchover
  # Brokers keep their connections open, so a shutdown must not wait for them.
  smartShutdownTimeout: 5
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 1Gi}
  storage:
    size: 20Gi
---
apiVersion: tidemill.dev/v1alpha1
kind: MqttCluster
metadata:
  name: demo
spec:
  replicas: 3
  postgres:
    address: db-rw:5432
    database: app
    secretName: db-app
    tls:
      caSecretName: db-ca
  auth:
    anonymous: true
