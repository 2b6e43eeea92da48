# A small Kafka cluster of three nodes. It stays available while one node fails or is replaced.
# Run `kubectl apply -f kafka.yaml`, and set `bootstrapServers: kafka.kafka.svc:9092` in the MqttCluster.
#
# Each node requests 1 GiB of memory, half a core, and a 20 GiB volume from the default StorageClass.
# There is no encryption or authentication, so any client that can connect can read and write all topics.
# Do not expose it outside the Kubernetes cluster.
apiVersion: v1
kind: Namespace
metadata:
  name: kafka
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: kafka
  namespace: kafka
data:
  server.properties: |
    process.roles=broker,controller
    controller.quorum.voters=0@kafka-0.kafka-nodes.kafka.svc:9093,1@kafka-1.kafka-nodes.kafka.svc:9093,2@kafka-2.kafka-nodes.kafka.svc:9093
    controller.listener.names=CONTROLLER
    inter.broker.listener.name=CLIENTS
    listeners=CLIENTS://:9092,CONTROLLER://:9093
    listener.security.protocol.map=CLIENTS:PLAINTEXT,CONTROLLER:PLAINTEXT
    log.dirs=/var/lib/kafka/data/log
    # Every acknowledged record is on at least two nodes.
    default.replication.factor=3
    min.insync.replicas=2
    offsets.topic.replication.factor=3
    transaction.state.log.replication.factor=3
    transaction.state.log.min.isr=2
    unclean.leader.election.enable=false
    auto.create.topics.enable=false
    # Few partitions are enough, because only Tidemill uses this Kafka cluster.
    offsets.topic.num.partitions=4
    transaction.state.log.num.partitions=16
---
# DNS names of the nodes. Unready nodes are included, because the nodes must connect to each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: kafka-nodes
  namespace: kafka
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: kafka
  ports:
    - name: clients
      port: 9092
    - name: controller
      port: 9093
---
# The bootstrap Service. Any node returns the addresses of all nodes.
apiVersion: v1
kind: Service
metadata:
  name: kafka
  namespace: kafka
spec:
  selector:
    app.kubernetes.io/name: kafka
  ports:
    - name: clients
      port: 9092
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kafka
  namespace: kafka
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: kafka
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kafka
  namespace: kafka
spec:
  replicas: 3
  serviceName: kafka-nodes
  # No node becomes ready until two are running.
  podManagementPolicy: Parallel
  # A restarted node catches up before the next one restarts.
  minReadySeconds: 30
  selector:
    matchLabels:
      app.kubernetes.io/name: kafka
  template:
    metadata:
      labels:
        app.kubernetes.io/name: kafka
    spec:
      # Otherwise Kubernetes sets variables such as KAFKA_PORT, which Kafka's scripts read as configuration.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      # Spread the pods, so that the failure of one Kubernetes node does not stop all of them.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: kafka
      containers:
        - name: kafka
          image: apache/kafka:4.1.0
          command:
            - /bin/bash
            - -ec
            - |
              cp /etc/kafka-nodes/server.properties /tmp/server.properties
              echo "node.id=${HOSTNAME##*-}" >> /tmp/server.properties
              echo "advertised.listeners=CLIENTS://$HOSTNAME.kafka-nodes.kafka.svc:9092" >> /tmp/server.properties
              /opt/kafka/bin/kafka-storage.sh format --ignore-formatted --cluster-id 7Tm1bqXqTVmJv0u6oUQ2sA --config /tmp/server.properties
              exec /opt/kafka/bin/kafka-server-start.sh /tmp/server.properties
          env:
            - name: KAFKA_HEAP_OPTS
              value: -Xms512m -Xmx512m
            - name: LOG_DIR
              value: /tmp/kafka
          ports:
            - name: clients
              containerPort: 9092
            - name: controller
              containerPort: 9093
          # A node opens this port after it has joined the Kafka cluster.
          readinessProbe:
            tcpSocket:
              port: clients
            periodSeconds: 5
          resources:
            requests:
              cpu: 500m
              memory: 1Gi
            limits:
              memory: 1536Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: config
              mountPath: /etc/kafka-nodes
            - name: data
              mountPath: /var/lib/kafka/data
      volumes:
        - name: config
          configMap:
            name: kafka
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
