apiVersion: v2
name: metlog
description: A pipeline for messages, metrics and traces, with a prober on every node that measures the network
type: application
version: 0.2.0
appVersion: "0.2.0"
kubeVersion: ">=1.26.0-0"
