apiVersion: v2
name: quorate-operator
description: The controller that keeps clusters of Quorate healthy
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.27.0-0"
keywords: [etcd, key-value, operator]
