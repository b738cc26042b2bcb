apiVersion: v2
name: codeq
description: A durable, multi-tenant task queue, replicated with Raft
type: application
version: 0.7.0
appVersion: "0.7.0"
kubeVersion: ">=1.25.0-0"
