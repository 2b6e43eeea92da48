listeners:
  - name: web
    protocol: wss
    port: 8084
    path: /mqtt
    allowedOrigins: ["https://app.example"]
    proxyProtocol: true
    trustedProxies: [10.0.0.0/8]
    anonymous: false
    tls:
      secretName: web-tls
      caFile: {secretName: devices-ca, key: ca.crt}
      crlFile: {configMapName: public, key: revoked.pem}
      clientCertificates: optional
      userName: commonName
    service:
      type: LoadBalancer
      port: 443
      nodePort: 30443
      annotations: {balancer.example/proxy-protocol: "true"}
      externalTrafficPolicy: Local
      loadBalancerClass: balancer.example/tcp
      loadBalancerSourceRanges: [192.0.2.0/24]
      ipFamilyPolicy: PreferDualStack
auth:
  anonymous: true
  mqttUsers: true
  order: [jwt, passwordFiles, http, mosquitto]
  passwordFiles: [{secretName: private, key: passwords}]
  mosquitto:
    passwordFile: {secretName: private, key: passwd}
  jwt:
    jwksUrl: https://login.example/keys
    caFile: {configMapName: public, key: login.crt}
    keysFile: {configMapName: public, key: keys.pem}
    secretFile: {secretName: private, key: hmac}
    from: username
    claims: {aud: mqtt}
    userClaim: device
    aclClaim: rights
  http:
    login: {url: "https://users.example/login", method: get, encoding: form, body: {name: "${username}"}, headers: {x-site: a}}
    rights: {url: "https://users.example/rights", method: get, encoding: form, body: {topic: "${topic}"}, headers: {x-site: b}}
    caFile: {configMapName: public, key: users.crt}
    headerFiles:
      authorization: {secretName: private, key: bearer}
    timeoutSecs: 2
    cacheSecs: 30
acl:
  rules:
    - {name: all keys, deny: [publish, receive], topics: ["secret/#"], users: [ann], userRegex: ^a, anonymous: false,
       clientIds: [a], clientIdRegex: ^a, addresses: [10.0.0.0/8], listeners: [web], qos: [0, 2], retain: true}
  expect: [ann may read news]
  files: [{configMapName: public, key: rules.yaml}]
  otherwise: allow
  mode: report
limits:
  pendingConnections: 500
  topicLevels: 16
  connectionsPerSecond: 200
  publishesPerSecond: 100
  publishBytesPerSecond: 65536
  memoryBytes: 536870912
