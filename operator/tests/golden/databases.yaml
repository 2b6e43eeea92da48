---
valkey:
  durability: replicas
  minReplicas: 2
  partitionGroups: 4
  partitions: 8
  passwordFile: /etc/tidemill-secrets/login/password
  prefix: iot
  sentinel:
    addresses:
    - valkey-0.valkey:26379
    - valkey-1.valkey:26379
    passwordFile: /etc/tidemill-secrets/sentinel/password
    primaryName: main
    username: default
  tls:
    caFile: /etc/tidemill-secrets/ca/ca.crt
    certificateFile: /etc/tidemill-secrets/client/tls.crt
    keyFile: /etc/tidemill-secrets/client/tls.key
  usernameFile: /etc/tidemill-secrets/login/username
volumeMounts:
- mountPath: /etc/tidemill-secrets/ca
  name: files-0
  readOnly: true
- mountPath: /etc/tidemill-secrets/client
  name: files-1
  readOnly: true
- mountPath: /etc/tidemill-secrets/login
  name: files-2
  readOnly: true
- mountPath: /etc/tidemill-secrets/sentinel
  name: files-3
  readOnly: true
volumes:
- name: files-0
  secret:
    defaultMode: 288
    items:
    - key: ca.crt
      path: ca.crt
    secretName: ca
- name: files-1
  secret:
    defaultMode: 288
    items:
    - key: tls.crt
      path: tls.crt
    - key: tls.key
      path: tls.key
    secretName: client
- name: files-2
  secret:
    defaultMode: 288
    items:
    - key: password
      path: password
    - key: username
      path: username
    secretName: login
- name: files-3
  secret:
    defaultMode: 288
    items:
    - key: password
      path: password
    secretName: sentinel
---
valkey:
  address: valkey:6379
  durability: fsync
  partitionGroups: 16
  partitions: 32
  passwordFile: /etc/tidemill-secrets/login/password
  prefix: messaging.demo
  tls: {}
  username: default
volumeMounts:
- mountPath: /etc/tidemill-secrets/login
  name: files-0
  readOnly: true
volumes:
- name: files-0
  secret:
    defaultMode: 288
    items:
    - key: password
      path: password
    secretName: login
---
postgres:
  address: db-0:5432,db-1:5432
  database: app
  minReplicas: 2
  partitionGroups: 4
  partitions: 8
  schema: iot
  tls:
    caFile: /etc/tidemill-secrets/client/ca.crt
    certificateFile: /etc/tidemill-secrets/client/tls.crt
    keyFile: /etc/tidemill-secrets/client/tls.key
  username: tidemill
volumeMounts:
- mountPath: /etc/tidemill-secrets/client
  name: files-0
  readOnly: true
volumes:
- name: files-0
  secret:
    defaultMode: 288
    items:
    - key: ca.crt
      path: ca.crt
    - key: tls.crt
      path: tls.crt
    - key: tls.key
      path: tls.key
    secretName: client
---
postgres:
  address: db-rw:5432
  database: app
  partitionGroups: 16
  partitions: 32
  passwordFile: /etc/tidemill-secrets/login/password
  schema: tidemill_messaging_demo
  tls:
    caFile: /etc/tidemill-secrets/shared/ca.crt
  usernameFile: /etc/tidemill-secrets/login/username
volumeMounts:
- mountPath: /etc/tidemill-secrets/login
  name: files-0
  readOnly: true
- mountPath: /etc/tidemill-secrets/shared
  name: files-1
  readOnly: true
volumes:
- name: files-0
  secret:
    defaultMode: 288
    items:
    - key: password
      path: password
    - key: username
      path: username
    secretName: login
- name: files-1
  secret:
    defaultMode: 288
    items:
    - key: ca.crt
      path: ca.crt
    - key: tls.crt
      path: tls.crt
    - key: tls.key
      path: tls.key
    secretName: shared
---
hbase:
  bootstrapServers: master-0:16000,master-1:16000
  createTable: false
  durability: fsync
  partitionGroups: 2
  partitions: 4
  table: iot:messages
  tls:
    caFile: /etc/tidemill-secrets/ca/ca.crt
    certificateFile: /etc/tidemill-secrets/client/tls.crt
    keyFile: /etc/tidemill-secrets/client/tls.key
  user: mqtt
volumeMounts:
- mountPath: /etc/tidemill-secrets/ca
  name: files-0
  readOnly: true
- mountPath: /etc/tidemill-secrets/client
  name: files-1
  readOnly: true
volumes:
- name: files-0
  secret:
    defaultMode: 288
    items:
    - key: ca.crt
      path: ca.crt
    secretName: ca
- name: files-1
  secret:
    defaultMode: 288
    items:
    - key: tls.crt
      path: tls.crt
    - key: tls.key
      path: tls.key
    secretName: client
---
hbase:
  bootstrapServers: master:16000
  durability: replicas
  partitionGroups: 8
  partitions: 8
  table: messaging.demo
volumeMounts: []
volumes: []
