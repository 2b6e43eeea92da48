# Three brokers on one Valkey pod, for development. THIS IS NOT HIGHLY AVAILABLE: durable publishes wait while the pod
# is down, and the loss of its volume loses all data. For production, see valkey.yaml.
# Replace the password before the first start. Connections are not encrypted, and MQTT clients need no password.
apiVersion: v1
kind: Secret
metadata:
  name: valkey-app
stringData:
  username: default
  password: change-me-valkey-app
---
apiVersion: v1
kind: Service
metadata:
  name: valkey
spec:
  selector:
    app.kubernetes.io/name: valkey
  ports:
    - {name: valkey, port: 6379}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: valkey
spec:
  replicas: 1
  serviceName: valkey
  selector:
    matchLabels:
      app.kubernetes.io/name: valkey
  template:
    metadata:
      labels:
        app.kubernetes.io/name: valkey
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: valkey
          image: valkey/valkey:9.1.0
          # maxmemory is half of the memory limit, because a rewrite of the append-only file can double the usage.
          command:
            - /bin/sh
            - -ec
            - |
              exec valkey-server --dir /data --save '' --appendonly yes --appendfsync always \
                --maxmemory 512mb --maxmemory-policy noeviction --requirepass "$VALKEYCLI_AUTH"
          env:
            - name: VALKEYCLI_AUTH
              valueFrom: {secretKeyRef: {name: valkey-app, key: password}}
          readinessProbe:
            tcpSocket: {port: 6379}
            periodSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 4Gi}
---
apiVersion: tidemill.dev/v1alpha1
kind: MqttCluster
metadata:
  name: demo
spec:
  replicas: 3
  valkey:
    address: valkey:6379
    secretName: valkey-app
    minReplicas: 0
  sessions:
    queue:
      # Valkey keeps the message log in memory from the oldest queued message on.
      ageSecs: 3600
  auth:
    anonymous: true
