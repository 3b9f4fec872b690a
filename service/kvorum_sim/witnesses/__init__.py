"""
Histories of blocking callers that ask the leader and its followers at once (kvorum/cluster/DESIGN.md#one-round-trip).

Only the results of calls are judged: those of the store by `linearizability`, those of the cache by `cache.judge`.
"""
