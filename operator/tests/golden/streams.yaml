- demo-config:
    apiVersion: v1
    data:
      broker.yaml: |
        admin:
          address: 0.0.0.0:8080
        auth:
          anonymous: true
        cluster: demo
        coordination: kubernetes
        data:
          directory: /var/lib/tidemill
        kafka:
          bootstrapServers: kafka:9092
          minInSyncReplicas: 2
          partitionGroups: 16
          partitions: 32
          replicationFactor: 3
          topicPrefix: messaging.demo
        listeners:
        - address: 0.0.0.0:1883
          name: mqtt
          protocol: mqtt
        membership:
          namespace: messaging
        peers:
          tls:
            caFile: /etc/tidemill-tls/ca.crt
            certificateFile: /etc/tidemill-tls/${TIDEMILL_MEMBER}.crt
            keyFile: /etc/tidemill-tls/${TIDEMILL_MEMBER}.key
        streamsFile: /etc/tidemill/streams.yaml
      streams.yaml: "{\"revision\":5,\"streams\":[{\"generation\":0,\"definition\":{\"name\":\"push\",\"filters\":[\"a/#\"],\"key\":\"topic\",\"partitions\":1,\"deliveries\":\"untilAcked\",\"maxAttempts\":20,\"visibilityTimeout\":\"30s\",\"consumerExpiry\":\"7d\",\"hotFor\":\"1d\",\"hotBytes\":10737418240,\"purgeEvery\":\"6h\",\"retention\":{}}}],\"deleted\":[{\"generation\":0,\"definition\":{\"name\":\"chat\",\"filters\":[\"chat/#\"],\"key\":\"level:2\",\"partitions\":4,\"deliveries\":3,\"maxAttempts\":5,\"visibilityTimeout\":\"10s\",\"consumerExpiry\":\"2d\",\"hotFor\":\"2h\",\"hotBytes\":1073741824,\"purgeEvery\":\"1h\",\"retention\":{\"time\":\"90d\",\"bytes\":1099511627776},\"archive\":{\"url\":\"s3://messages/mqtt\",\"endpoint\":\"https://s3.example\",\"region\":\"eu-central-1\",\"credentialsFile\":\"/etc/tidemill-archives/credentials-e6c3e656479a6e30\"}}}]}"
    kind: ConfigMap
    metadata:
      labels:
        app.kubernetes.io/component: broker
        app.kubernetes.io/instance: demo
        app.kubernetes.io/managed-by: tidemill-operator
        app.kubernetes.io/name: tidemill
        tidemill.dev/cluster: demo
      name: demo-config
      namespace: messaging
      ownerReferences:
      - apiVersion: tidemill.dev/v1alpha1
        blockOwnerDeletion: true
        controller: true
        kind: MqttCluster
        name: demo
        uid: 11111111-2222-3333-4444-555555555555
  demo-streams:
    apiVersion: v1
    data:
      streams.yaml: "{\"revision\":5,\"streams\":[{\"generation\":0,\"definition\":{\"name\":\"push\",\"filters\":[\"a/#\"],\"key\":\"topic\",\"partitions\":1,\"deliveries\":\"untilAcked\",\"maxAttempts\":20,\"visibilityTimeout\":\"30s\",\"consumerExpiry\":\"7d\",\"hotFor\":\"1d\",\"hotBytes\":10737418240,\"purgeEvery\":\"6h\",\"retention\":{}}}],\"deleted\":[{\"generation\":0,\"definition\":{\"name\":\"chat\",\"filters\":[\"chat/#\"],\"key\":\"level:2\",\"partitions\":4,\"deliveries\":3,\"maxAttempts\":5,\"visibilityTimeout\":\"10s\",\"consumerExpiry\":\"2d\",\"hotFor\":\"2h\",\"hotBytes\":1073741824,\"purgeEvery\":\"1h\",\"retention\":{\"time\":\"90d\",\"bytes\":1099511627776},\"archive\":{\"url\":\"s3://messages/mqtt\",\"endpoint\":\"https://s3.example\",\"region\":\"eu-central-1\",\"credentialsFile\":\"/etc/tidemill-archives/credentials-e6c3e656479a6e30\"}}}]}"
    kind: ConfigMap
    metadata:
      labels:
        app.kubernetes.io/component: broker
        app.kubernetes.io/managed-by: tidemill-operator
        app.kubernetes.io/name: tidemill
        tidemill.dev/cluster: demo
      name: demo-streams
      namespace: messaging
- demo-archive-keys:
    apiVersion: v1
    data:
      credentials-e6c3e656479a6e30: a2V5
    kind: Secret
    metadata:
      labels:
        app.kubernetes.io/component: broker
        app.kubernetes.io/instance: demo
        app.kubernetes.io/managed-by: tidemill-operator
        app.kubernetes.io/name: tidemill
        tidemill.dev/cluster: demo
      name: demo-archive-keys
      namespace: messaging
      ownerReferences:
      - apiVersion: tidemill.dev/v1alpha1
        blockOwnerDeletion: true
        controller: true
        kind: MqttCluster
        name: demo
        uid: 11111111-2222-3333-4444-555555555555
    type: Opaque
- apiVersion: apps/v1
  kind: StatefulSet
  metadata:
    annotations:
      tidemill.dev/last-ready-image: ""
      tidemill.dev/partition-groups: "16"
    labels:
      app.kubernetes.io/component: broker
      app.kubernetes.io/instance: demo
      app.kubernetes.io/managed-by: tidemill-operator
      app.kubernetes.io/name: tidemill
      tidemill.dev/cluster: demo
    name: demo
    namespace: messaging
    ownerReferences:
    - apiVersion: tidemill.dev/v1alpha1
      blockOwnerDeletion: true
      controller: true
      kind: MqttCluster
      name: demo
      uid: 11111111-2222-3333-4444-555555555555
  spec:
    podManagementPolicy: Parallel
    replicas: 3
    selector:
      matchLabels:
        app.kubernetes.io/component: broker
        app.kubernetes.io/name: tidemill
        tidemill.dev/cluster: demo
    serviceName: demo-peers
    template:
      metadata:
        annotations:
          cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: data
          tidemill.dev/config-hash: 34543ac41328f778d82434c6a1730294
          tidemill.dev/pod-defaults: "1"
        labels:
          app.kubernetes.io/component: broker
          app.kubernetes.io/instance: demo
          app.kubernetes.io/managed-by: tidemill-operator
          app.kubernetes.io/name: tidemill
          tidemill.dev/cluster: demo
      spec:
        affinity:
          podAntiAffinity:
            preferredDuringSchedulingIgnoredDuringExecution:
            - podAffinityTerm:
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/component: broker
                    app.kubernetes.io/name: tidemill
                    tidemill.dev/cluster: demo
                topologyKey: topology.kubernetes.io/zone
              weight: 100
        automountServiceAccountToken: true
        containers:
        - args:
          - serve
          - --config
          - /etc/tidemill/broker.yaml
          env:
          - name: TIDEMILL_MEMBER
            valueFrom:
              fieldRef:
                fieldPath: metadata.name
          - name: TIDEMILL_NAMESPACE
            valueFrom:
              fieldRef:
                fieldPath: metadata.namespace
          - name: TIDEMILL_POD_UID
            valueFrom:
              fieldRef:
                fieldPath: metadata.uid
          - name: TIDEMILL_POD_IP
            valueFrom:
              fieldRef:
                fieldPath: status.podIP
          image: image
          imagePullPolicy: IfNotPresent
          livenessProbe:
            failureThreshold: 3
            httpGet:
              path: /healthz
              port: admin
            periodSeconds: 10
            timeoutSeconds: 3
          name: broker
          ports:
          - containerPort: 1883
            name: mqtt
            protocol: TCP
          - containerPort: 7883
            name: peers
            protocol: TCP
          - containerPort: 8080
            name: admin
            protocol: TCP
          readinessProbe:
            failureThreshold: 2
            httpGet:
              path: /readyz
              port: admin
            periodSeconds: 2
            timeoutSeconds: 3
          resources:
            requests:
              cpu: 100m
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          startupProbe:
            failureThreshold: 150
            httpGet:
              path: /healthz
              port: admin
            periodSeconds: 2
            timeoutSeconds: 3
          volumeMounts:
          - mountPath: /etc/tidemill
            name: config
            readOnly: true
          - mountPath: /var/lib/tidemill
            name: data
          - mountPath: /etc/tidemill-tls
            name: peer-tls
            readOnly: true
          - mountPath: /etc/tidemill-archives
            name: archives
            readOnly: true
        securityContext:
          fsGroup: 65532
          runAsGroup: 65532
          runAsNonRoot: true
          runAsUser: 65532
          seccompProfile:
            type: RuntimeDefault
        serviceAccountName: demo
        terminationGracePeriodSeconds: 95
        topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app.kubernetes.io/component: broker
              app.kubernetes.io/name: tidemill
              tidemill.dev/cluster: demo
          maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
        volumes:
        - configMap:
            name: demo-config
          name: config
        - name: peer-tls
          secret:
            defaultMode: 288
            secretName: demo-peer-tls
        - name: archives
          secret:
            defaultMode: 288
            optional: true
            secretName: demo-archive-keys
        - emptyDir:
            sizeLimit: 1Gi
          name: data
    updateStrategy:
      type: OnDelete
