# Image of the operator.
image:
  repository: tidemill/operator
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent

# Image of the brokers of clusters that name none. Such a cluster keeps the image it was created with.
# Default: tidemill/broker with the chart's appVersion.
brokerImage: ""

# Secrets with credentials for the operator's image, as in `[{name: registry}]`. Broker pods use spec.pod.imagePullSecrets
# of their MqttCluster.
imagePullSecrets: []

# Volume types that spec.pod.volumes may use besides configMap, secret, emptyDir and downwardAPI, such as csi or projected.
# Every user who may write an MqttCluster can then mount them. hostPath gives these users access to the nodes.
extraVolumeTypes: []

# Namespaces whose MqttClusters are reconciled. Empty: all of them, with a ClusterRole, which lets the operator read and
# write every Secret of the Kubernetes cluster (it keeps certificates in them). Name the namespaces to have a Role in each.
watchNamespaces: []

# What the operator writes to its log, as `TIDEMILL_LOG` takes it.
logLevel: info

resources:
  requests:
    cpu: 50m
    memory: 64Mi
  limits:
    memory: 256Mi

nodeSelector: {}
tolerations: []
affinity: {}
podAnnotations: {}
podLabels: {}

# Names instead of the derived ones.
nameOverride: ""
fullnameOverride: ""

serviceAccount:
  # Make a ServiceAccount. Without it, name one that exists.
  create: true
  name: ""
  annotations: {}

rbac:
  # Make the (Cluster)Roles and their bindings.
  create: true
  # Let the built-in roles view, edit and admin see and change MqttClusters and MqttUsers.
  aggregate: true
