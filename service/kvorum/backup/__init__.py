"""
Backups: snapshots in files, pipes and object stores (docs/internals/formats/snapshot.md).

`chunks` splits and verifies a snapshot, `envelope` compresses and encrypts it, `places` and `buckets` keep it under a
name. `source` reads a backup and `destination` writes one, unless `lineage` says that it would displace the original's.
`catalogue` says what the `names` in a prefix mean; every command and the archiver ask it.
`archive` lists and reads the log entries that lie beside the backups, in the `archive_pieces` of an `archive_writer`.
All calls block, and raise `SnapshotFileError` in one line.
"""
