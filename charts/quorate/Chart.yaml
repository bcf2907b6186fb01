apiVersion: v2
name: quorate
description: A cluster of Quorate, the etcd-compatible key-value store
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.27.0-0"
keywords: [etcd, key-value, consensus]
