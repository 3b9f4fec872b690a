"""
Caches in the leader's memory: the only data that kvorum may forget (docs/design.md#the-memory-cache).

Nothing here reaches the log or the store. Begin with `requests`, then `caches` and `service`.
"""
