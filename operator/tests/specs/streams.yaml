streams:
  - name: chat
    filters: ["chat/#", "rooms/+"]
    key: level:2
    partitions: 4
    deliveries: 3
    maxAttempts: 5
    visibilityTimeout: 10s
    consumerExpiry: 2d
    hotFor: 2h
    hotBytes: 1073741824
    purgeEvery: 1h
    retention: {time: 90d, bytes: 1099511627776}
    archive:
      url: s3://messages/mqtt
      endpoint: https://s3.example
      region: eu-central-1
      credentialsFile: {secretName: bucket, key: credentials}
