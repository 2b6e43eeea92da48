# Scales the cluster demo by its number of connections. It needs the custom metric that docs/operating.md#autoscaling sets up.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: demo
spec:
  scaleTargetRef:
    apiVersion: tidemill.dev/v1alpha1
    kind: MqttCluster
    name: demo
  minReplicas: 3
  maxReplicas: 12
  metrics:
    - type: Pods
      pods:
        metric:
          name: tidemill_connections
        target:
          type: AverageValue
          averageValue: "20000"
  behavior:
    # Each removed broker disconnects its clients, so the cluster shrinks slowly.
    scaleDown:
      stabilizationWindowSeconds: 900
      policies:
        - {type: Pods, value: 1, periodSeconds: 300}
