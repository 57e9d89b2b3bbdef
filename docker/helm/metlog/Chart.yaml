apiVersion: v2
name: metlog
description: A pipeline for messages, metrics and traces, with a prober on every node that measures the network
type: application
version: 0.1.1
appVersion: "0.1.1"
kubeVersion: ">=1.26.0-0"
