apiVersion: v2
name: tollgate
description: A licensing gate for API products, with a Raft cluster of nodes and its edges
type: application
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.25.0-0"
