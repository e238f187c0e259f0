apiVersion: v2
name: liana
description: Liana, a store for likes, follows and counters. This chart is experimental.
type: application
version: 0.1.0
# The gateways use the sleep action in a preStop hook.
kubeVersion: ">=1.30.0-0"
home: https://github.com/lianadb/liana
