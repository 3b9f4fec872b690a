"""The async API: what a `db` does, with tuples as keys, encoded values, leases and locks."""
