"""
Caches in the leader's memory: the only data that kvorum may forget (cache/DESIGN.md).

Nothing here reaches the log or the store. Begin with `requests`, then `caches` and `service`.
"""
