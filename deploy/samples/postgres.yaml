# Three brokers on one PostgreSQL pod, for development. THIS IS NOT HIGHLY AVAILABLE: durable publishes wait while the
# pod is down, and the loss of its volume loses all data. For production, see postgres-cnpg.yaml.
# Replace the password before the first start. Connections are not encrypted, and MQTT clients need no password.
apiVersion: v1
kind: Secret
metadata:
  name: postgres-app
stringData:
  username: app
  password: change-me-postgres-app
---
apiVersion: v1
kind: Service
metadata:
  name: postgres
spec:
  selector:
    app.kubernetes.io/name: postgres
  ports:
    - {name: postgres, port: 5432}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: postgres
spec:
  replicas: 1
  serviceName: postgres
  selector:
    matchLabels:
      app.kubernetes.io/name: postgres
  template:
    metadata:
      labels:
        app.kubernetes.io/name: postgres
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
        - name: postgres
          image: postgres:15
          command:
            - /bin/sh
            - -ec
            - |
              if [ ! -d "$PGDATA" ]; then
                rm -rf "$PGDATA.new"
                initdb -D "$PGDATA.new" --no-locale --encoding=UTF8 --data-checksums --auth-local=peer --auth-host=scram-sha-256
                echo 'host app app all scram-sha-256' >> "$PGDATA.new/pg_hba.conf"
                password=$(printf %s "$APP_PASSWORD" | sed "s/'/''/g")
                printf '%s\n' "CREATE USER app PASSWORD '$password'" 'CREATE DATABASE app OWNER app' |
                  postgres --single -D "$PGDATA.new" -c exit_on_error=on postgres
                mv "$PGDATA.new" "$PGDATA"
              fi
              chmod 700 "$PGDATA"
              exec postgres -c listen_addresses='*' -c unix_socket_directories="$PGHOST"
          env:
            - name: APP_PASSWORD
              valueFrom: {secretKeyRef: {name: postgres-app, key: password}}
            - {name: PGDATA, value: /var/lib/postgresql/data/pgdata}
            - {name: PGHOST, value: /tmp}
          readinessProbe:
            exec: {command: [pg_isready]}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 512Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/postgresql/data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
---
apiVersion: tidemill.dev/v1alpha1
kind: MqttCluster
metadata:
  name: demo
spec:
  replicas: 3
  postgres:
    address: postgres:5432
    database: app
    secretName: postgres-app
    minReplicas: 0
  auth:
    anonymous: true
