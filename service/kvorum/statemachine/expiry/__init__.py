"""Leases and TTLs in the store: which keys they hold, and what their end deletes. `consensus.expiry` says when."""
