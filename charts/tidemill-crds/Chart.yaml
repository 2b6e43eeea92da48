apiVersion: v2
name: tidemill-crds
description: The CustomResourceDefinitions of Tidemill. Install and upgrade this chart before the tidemill chart.
type: application
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.30.0-0"
