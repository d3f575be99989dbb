apiVersion: v2
name: balsa
description: A replicated, linearizable gRPC service with user logic in WebAssembly
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.28.0-0"
annotations:
  licenses: Apache-2.0
