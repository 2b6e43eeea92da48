# Three brokers on an existing HBase without Kerberos. Set bootstrapServers to the RPC addresses of its masters.
# The pods must resolve and reach the host names that the masters and region servers announce.
# The brokers create the table <namespace>.demo. MQTT clients need no password.
apiVersion: tidemill.dev/v1alpha1
kind: MqttCluster
metadata:
  name: demo
spec:
  replicas: 3
  hbase:
    bootstrapServers: master-0.hbase.example:16000,master-1.hbase.example:16000
  auth:
    anonymous: true
