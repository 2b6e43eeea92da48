name: Bug report
description: Report lost or delayed messages, rejected clients, crashes or incorrect output
labels: [bug]
body:
  - type: markdown
    attributes:
      value: Do not report security vulnerabilities here. Report them privately, as described in SECURITY.md.
  - type: textarea
    id: happened
    attributes:
      label: Actual and expected behavior
      description: Include the shortest commands or client code that reproduce the problem.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `tidemill-broker --version`, or the image tag.
    validations:
      required: true
  - type: dropdown
    id: setup
    attributes:
      label: Deployment
      options:
        - Standalone broker with the embedded log
        - Cluster with the operator and Kafka
        - Other (describe it above)
    validations:
      required: true
  - type: textarea
    id: logs
    attributes:
      label: Logs and configuration
      description: >-
        The broker or operator logs from the time of the problem, and the config file or the MqttCluster.
        Remove passwords, tokens and message payloads.
      render: text
