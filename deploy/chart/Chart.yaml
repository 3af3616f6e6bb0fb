apiVersion: v2
name: ringfort
description: A distributed key-value store, with routers, TLS and authentication
type: application
version: 0.5.0
appVersion: 0.5.0
# The action `sleep` before a pod stops.
kubeVersion: ">=1.30.0-0"
keywords: [database, key-value, raft]
