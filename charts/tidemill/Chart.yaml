apiVersion: v2
name: tidemill
description: The Tidemill operator, which runs distributed MQTT brokers. Requires the tidemill-crds chart.
type: application
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.30.0-0"
