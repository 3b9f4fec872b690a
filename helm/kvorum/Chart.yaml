apiVersion: v2
name: kvorum
description: A transactional key-value store that scales with kubectl scale, without an operator
type: application
version: 0.15.0
appVersion: 0.15.0
# 1.27 knows spec.ordinals.start, PVC retention and unhealthyPodEvictionPolicy.
kubeVersion: ">=1.27.0-0"
keywords: [database, key-value, raft, rocksdb, transactions]
