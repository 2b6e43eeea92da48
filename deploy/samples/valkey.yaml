# Three brokers on three Valkey pods, each with a volume and a Sentinel. One failure at a time loses no acknowledged
# message. The scripts assume exactly three pods.
# Replace the passwords before the first start. Connections are not encrypted, and MQTT clients need no password.
apiVersion: v1
kind: Secret
metadata:
  name: valkey-app
stringData:
  username: tidemill
  password: change-me-valkey-app
---
apiVersion: v1
kind: Secret
metadata:
  name: valkey-sentinel
stringData:
  username: default
  password: change-me-valkey-sentinel
---
# For replication and administration. The brokers do not get this password.
apiVersion: v1
kind: Secret
metadata:
  name: valkey-admin
stringData:
  username: default
  password: change-me-valkey-admin
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: valkey
data:
  valkey.conf: |
    dir /data
    save ""
    appendonly yes
    appendfsync always
    # Half of the memory limit, because a rewrite of the append-only file can double the usage.
    maxmemory 512mb
    maxmemory-policy noeviction
    # Writes wait for an unresponsive replica until the primary disconnects it.
    repl-timeout 10
    repl-ping-replica-period 2
    repl-diskless-sync-delay 0
  common.sh: |
    self=$POD_NAME.valkey
    others=$(printf 'valkey-%s.valkey\n' 0 1 2 | grep -vxF "$self")
    server() { timeout 5 valkey-cli -h "$@" 2>/dev/null; }
    sentinel() { VALKEYCLI_AUTH=$SENTINEL_PASSWORD timeout 5 valkey-cli -p 26379 -h "$@" 2>/dev/null; }
    is_primary() { server 127.0.0.1 info replication | grep -q '^role:master'; }
  start-valkey.sh: |
    . /etc/valkey/common.sh
    trap 'exit 0' TERM
    # Prints the primary that at least two Sentinels report.
    find_primary() {
      for host in 127.0.0.1 $others; do sentinel "$host" sentinel get-master-addr-by-name tidemill; done |
        grep '^valkey-' | sort | uniq -d
    }
    # Replicas copy an empty primary. A pod without data therefore waits for a failover, unless all pods are empty.
    may_be_primary() {
      [ ! -d /data/appendonlydir ] || return 0
      for host in $others; do [ "$(server "$host" dbsize)" = 0 ] || return 1; done
    }
    while true; do
      primary=$(find_primary)
      case $primary in
        '') echo 'waiting for two Sentinels to report the same primary' ;;
        "$self") may_be_primary && break; echo 'the volume is empty; waiting for a failover or for two empty replicas' ;;
        *) set -- --replicaof "$primary" 6379; break ;;
      esac
      sleep 1
    done
    # Sentinel rewrites the config file.
    cat /etc/valkey/valkey.conf > /data/valkey.conf
    exec valkey-server /data/valkey.conf "$@" --replica-announce-ip "$self" \
      --requirepass "$VALKEYCLI_AUTH" --primaryauth "$VALKEYCLI_AUTH" \
      --user tidemill on ">$APP_PASSWORD" '~*' +@all -@dangerous +info +role '+config|get'
  stop-valkey.sh: |
    . /etc/valkey/common.sh
    # The Sentinel of this pod stops at the same time, so another one leads the failover.
    for host in $others; do
      is_primary || exit 0
      [ "$(sentinel "$host" sentinel failover tidemill coordinated)" = OK ] || continue
      for _ in $(seq 10); do
        sleep 1
        is_primary || exit 0
      done
    done
  start-sentinel.sh: |
    set -e
    . /etc/valkey/common.sh
    # Sentinel records each failover in this file. A new Sentinel learns the current primary from the others.
    if [ ! -s /data/sentinel.conf ]; then
      cat > /data/sentinel.conf <<END
    requirepass "$SENTINEL_PASSWORD"
    sentinel myid $(echo "$self" | sha1sum | cut -c 1-40)
    sentinel resolve-hostnames yes
    sentinel announce-hostnames yes
    sentinel announce-ip $self
    sentinel monitor tidemill valkey-0.valkey 6379 2
    sentinel auth-pass tidemill "$VALKEYCLI_AUTH"
    sentinel down-after-milliseconds tidemill 3000
    sentinel failover-timeout tidemill 10000
    END
    fi
    exec valkey-server /data/sentinel.conf --sentinel
---
# DNS names of the pods. Unready pods are included, because they must connect to each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: valkey
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: valkey
  ports:
    - {name: valkey, port: 6379}
    - {name: sentinel, port: 26379}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: valkey
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: valkey
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: valkey
spec:
  replicas: 3
  podManagementPolicy: Parallel
  # The Sentinels discover a restarted replica before the next pod restarts.
  minReadySeconds: 15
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
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: valkey
      volumes:
        - name: config
          configMap: {name: valkey}
      containers:
        - name: valkey
          image: valkey/valkey:9.1.0
          command: [/bin/sh, /etc/valkey/start-valkey.sh]
          env:
            - name: VALKEYCLI_AUTH
              valueFrom: {secretKeyRef: {name: valkey-admin, key: password}}
            - name: SENTINEL_PASSWORD
              valueFrom: {secretKeyRef: {name: valkey-sentinel, key: password}}
            - name: APP_PASSWORD
              valueFrom: {secretKeyRef: {name: valkey-app, key: password}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          lifecycle:
            preStop:
              exec: {command: [/bin/sh, /etc/valkey/stop-valkey.sh]}
          readinessProbe:
            exec:
              command: [/bin/sh, -c, "valkey-cli info replication | grep -qE '^(role:master|master_link_status:up)'"]
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/valkey}
            - {name: data, mountPath: /data}
        - name: sentinel
          image: valkey/valkey:9.1.0
          command: [/bin/sh, /etc/valkey/start-sentinel.sh]
          env:
            - name: VALKEYCLI_AUTH
              valueFrom: {secretKeyRef: {name: valkey-admin, key: password}}
            - name: SENTINEL_PASSWORD
              valueFrom: {secretKeyRef: {name: valkey-sentinel, key: password}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          readinessProbe:
            exec:
              command: [/bin/sh, -c, ". /etc/valkey/common.sh; sentinel 127.0.0.1 sentinel ckquorum tidemill | grep -q ^OK"]
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 64Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/valkey}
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
    sentinel:
      addresses: ["valkey-0.valkey:26379", "valkey-1.valkey:26379", "valkey-2.valkey:26379"]
      primaryName: tidemill
      secretName: valkey-sentinel
    secretName: valkey-app
  sessions:
    queue:
      # Valkey keeps the message log in memory from the oldest queued message on.
      ageSecs: 3600
  auth:
    anonymous: true
