---
apiVersion: v1
data:
  broker.yaml: |
    acl:
      files:
      - /etc/tidemill-access/cluster.yaml
      - /etc/tidemill-configmaps/public/rules.yaml
      - /etc/tidemill-access/users.yaml
      mode: report
      otherwise: allow
    admin:
      address: 0.0.0.0:8080
    auth:
      anonymous: true
      http:
        caFile: /etc/tidemill-configmaps/public/users.crt
        cacheSecs: 30
        headerFiles:
          authorization: /etc/tidemill-secrets/private/bearer
        login:
          body:
            name: ${username}
          encoding: form
          headers:
            x-site: a
          method: get
          url: https://users.example/login
        rights:
          body:
            topic: ${topic}
          encoding: form
          headers:
            x-site: b
          method: get
          url: https://users.example/rights
        timeoutSecs: 2
      jwt:
        aclClaim: rights
        caFile: /etc/tidemill-configmaps/public/login.crt
        claims:
          aud: mqtt
        from: username
        jwksUrl: https://login.example/keys
        keysFile: /etc/tidemill-configmaps/public/keys.pem
        secretFile: /etc/tidemill-secrets/private/hmac
        userClaim: device
      mosquitto:
        passwordFile: /etc/tidemill-secrets/private/passwd
      order:
      - jwt
      - passwordFiles
      - http
      - mosquitto
      passwordFiles:
      - /etc/tidemill-secrets/private/passwords
      - /etc/tidemill-access/passwords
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
    limits:
      connectionsPerSecond: 200
      memoryBytes: 536870912
      pendingConnections: 500
      publishBytesPerSecond: 65536
      publishesPerSecond: 100
      topicLevels: 16
    listeners:
    - address: 0.0.0.0:8084
      allowedOrigins:
      - https://app.example
      anonymous: false
      name: web
      path: /mqtt
      protocol: wss
      proxyProtocol: true
      tls:
        caFile: /etc/tidemill-secrets/devices-ca/ca.crt
        certificateFile: /etc/tidemill-secrets/web-tls/tls.crt
        clientCertificates: optional
        crlFile: /etc/tidemill-configmaps/public/revoked.pem
        keyFile: /etc/tidemill-secrets/web-tls/tls.key
        ticketKeyFile: /etc/tidemill-access/ticket.key
        userName: commonName
      trustedProxies:
      - 10.0.0.0/8
    membership:
      namespace: messaging
    peers:
      tls:
        caFile: /etc/tidemill-tls/ca.crt
        certificateFile: /etc/tidemill-tls/${TIDEMILL_MEMBER}.crt
        keyFile: /etc/tidemill-tls/${TIDEMILL_MEMBER}.key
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
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    balancer.example/proxy-protocol: "true"
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/instance: demo
    app.kubernetes.io/managed-by: tidemill-operator
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
  name: demo-web
  namespace: messaging
  ownerReferences:
  - apiVersion: tidemill.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: MqttCluster
    name: demo
    uid: 11111111-2222-3333-4444-555555555555
spec:
  externalTrafficPolicy: Local
  ipFamilyPolicy: PreferDualStack
  loadBalancerClass: balancer.example/tcp
  loadBalancerSourceRanges:
  - 192.0.2.0/24
  ports:
  - appProtocol: tcp
    name: web
    nodePort: 30443
    port: 443
    protocol: TCP
    targetPort: web
  selector:
    app.kubernetes.io/component: broker
    app.kubernetes.io/name: tidemill
    tidemill.dev/cluster: demo
  type: LoadBalancer
---
apiVersion: apps/v1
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
        tidemill.dev/config-hash: fe51d9170e93bd8ea312dc063a470bbf
        tidemill.dev/peer-authority: d91503fbfa974cd28bb1bc3cc7942f92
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
        image: tidemill/broker:0.3.0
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
        - containerPort: 8084
          name: web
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
        - mountPath: /etc/tidemill-access
          name: access
          readOnly: true
        - mountPath: /etc/tidemill-secrets/devices-ca
          name: files-0
          readOnly: true
        - mountPath: /etc/tidemill-secrets/private
          name: files-1
          readOnly: true
        - mountPath: /etc/tidemill-secrets/web-tls
          name: files-2
          readOnly: true
        - mountPath: /etc/tidemill-configmaps/public
          name: files-3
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
      - name: access
        secret:
          defaultMode: 288
          items:
          - key: passwords
            path: passwords
          - key: cluster.yaml
            path: cluster.yaml
          - key: users.yaml
            path: users.yaml
          - key: ticket.key
            path: ticket.key
          secretName: demo-access
      - name: files-0
        secret:
          defaultMode: 288
          items:
          - key: ca.crt
            path: ca.crt
          secretName: devices-ca
      - name: files-1
        secret:
          defaultMode: 288
          items:
          - key: bearer
            path: bearer
          - key: hmac
            path: hmac
          - key: passwd
            path: passwd
          - key: passwords
            path: passwords
          secretName: private
      - name: files-2
        secret:
          defaultMode: 288
          items:
          - key: tls.crt
            path: tls.crt
          - key: tls.key
            path: tls.key
          secretName: web-tls
      - configMap:
          defaultMode: 288
          items:
          - key: keys.pem
            path: keys.pem
          - key: login.crt
            path: login.crt
          - key: revoked.pem
            path: revoked.pem
          - key: rules.yaml
            path: rules.yaml
          - key: users.crt
            path: users.crt
          name: public
        name: files-3
      - emptyDir:
          sizeLimit: 1Gi
        name: data
  updateStrategy:
    type: OnDelete
