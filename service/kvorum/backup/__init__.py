"""
Backups: snapshots in files, pipes and object stores (docs/formats/snapshot.md).

`chunks` splits and verifies a snapshot, `envelope` compresses and encrypts it, `places` and `buckets` keep it under a
name. `source` reads a backup and `destination` writes one, unless `lineage` says that it would displace the original's.
All calls block, and raise `SnapshotFileError` in one line.
"""
