apiVersion: v2
name: semel
description: An exactly-once event log that speaks Kafka's protocol
type: application
version: 0.2.0
appVersion: 0.2.0
# The label apps.kubernetes.io/pod-index, StatefulSets that count from 1, and sleep as a preStop action.
kubeVersion: ">=1.32.0-0"
