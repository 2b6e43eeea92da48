name: Feature request
description: Describe a use case that Tidemill does not support
labels: [enhancement]
body:
  - type: textarea
    id: goal
    attributes:
      label: Use case
      description: >-
        Describe the problem that you want to solve. Include numbers if you can, such as the number of clients,
        the throughput and the retention period.
    validations:
      required: true
  - type: textarea
    id: instead
    attributes:
      label: Current workaround
      description: Describe how you solve the problem today.
