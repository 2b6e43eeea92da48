# A user of the cluster in internet.yaml. The operator generates its password in the Secret pump-7-mqtt.
apiVersion: tidemill.dev/v1alpha1
kind: MqttUser
metadata:
  name: pump-7
spec:
  cluster: demo
  rules:
    - allow: [publish]
      topics: ["plant/${username}/#"]
    - allow: [subscribe]
      topics: ["commands/${username}/#"]
