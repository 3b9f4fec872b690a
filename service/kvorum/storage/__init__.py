"""
Everything that uses this node's disk: the storage engine, the consensus log (`wal`) and the data directory.

Only this room may import RocksDB. It knows bytes and files, but nothing about clusters: other rooms decide what an
entry means. Begin with `DESIGN.md`, then `data_directory`, `rocksdict_engine` and `wal.segmented_log`;
`docs/internals/formats/log.md` describes every byte.
"""
