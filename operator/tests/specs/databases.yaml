# Specs that together set every key of valkey, postgres and hbase.
- valkey:
    sentinel:
      addresses: ["valkey-0.valkey:26379", "valkey-1.valkey:26379"]
      primaryName: main
      secretName: sentinel
      username: default
    secretName: login
    prefix: iot
    durability: replicas
    minReplicas: 2
    tls: {caSecretName: ca, secretName: client}
    partitions: 8
    partitionGroups: 4
  sessions: {queue: {ageSecs: 3600}}
- valkey: {address: "valkey:6379", secretName: login, username: default, tls: {}}
  sessions: {queue: {ageSecs: 3600}}
- postgres:
    address: db-0:5432,db-1:5432
    database: app
    username: tidemill
    schema: iot
    minReplicas: 2
    tls: {caSecretName: client, secretName: client}
    partitions: 8
    partitionGroups: 4
- postgres: {address: "db-rw:5432", database: app, secretName: login, tls: {caSecretName: shared}}
  listeners: [{name: tls, port: 8883, protocol: mqtts, tls: {secretName: shared}}]
- hbase:
    bootstrapServers: master-0:16000,master-1:16000
    user: mqtt
    table: iot:messages
    durability: fsync
    createTable: false
    tls: {caSecretName: ca, secretName: client}
    partitions: 4
    partitionGroups: 2
- hbase: {bootstrapServers: "master:16000"}
