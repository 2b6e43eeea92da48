# Devices authenticate with client certificates. All other clients authenticate as an MqttUser.
# Requires the Secret demo-tls and the ConfigMap devices-ca.
apiVersion: tidemill.dev/v1alpha1
kind: MqttCluster
metadata:
  name: demo
spec:
  kafka:
    bootstrapServers: kafka.kafka.svc:9092
  listeners:
    - name: mqtt
      port: 1883
    - name: devices
      protocol: mqtts
      port: 8883
      tls:
        secretName: demo-tls
        caFile: {configMapName: devices-ca, key: ca.crt}
        userName: commonName
      service: {type: LoadBalancer, externalTrafficPolicy: Local}
    - name: web
      protocol: wss
      port: 8084
      allowedOrigins: ["https://app.example.com"]
      tls: {secretName: demo-tls}
      service: {type: LoadBalancer, port: 443}
  auth: {}
  acl:
    rules:
      - allow: [all]
        listeners: [devices]
        topics: ["devices/${username}/#"]
    expect:
      - pump-7 on devices may not read devices/pump-8/#
