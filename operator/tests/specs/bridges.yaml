# Sets every key of spec.bridges.
bridges:
  - name: backend
    kafka:
      bootstrapServers: backend.example:9093
      tls: {caSecretName: backend-ca, secretName: backend-user}
      sasl: {mechanism: SCRAM-SHA-512, secretName: backend-user, username: writer}
      compression: zstd
      client: {linger.ms: "10"}
    createTopics: {partitions: 6, replicationFactor: 3}
    out:
      - filter: plant/+/#
        topic: plant.${level:2}
        allowed: [plant.north]
        key: ${username}
        headers: {unit: "${property:unit}"}
        tombstones: true
    expect:
      - out: {topic: plant/north/heat, clientId: pump-1, username: pump, payload: "21", properties: {unit: C}}
        gives: {topic: plant.north, key: pump, headers: {unit: C}}
      - out: {topic: plant/south/heat}
        gives: {deadLetter: true}
      - out: {topic: office}
        gives: {noRoute: true}
  - name: audit
    kafka:
      tls: {}
      sasl:
        mechanism: OAUTHBEARER
        secretName: audit-client
        tokenEndpoint: https://login.example/token
        clientId: audit
        scope: kafka
        caSecretName: login-ca
    out: [{filter: "audit/#", topic: audit}]
