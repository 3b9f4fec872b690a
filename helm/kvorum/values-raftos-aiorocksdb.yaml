# Runs kvorum with raftos and aiorocksdb: docs/operations/raftos.md.
# For evaluation only: raftos can lose acknowledged writes.

image:
  # DOCKER_BUILDKIT=1 docker build --target raftos-aiorocksdb --tag kvorum:raftos-aiorocksdb .
  tag: raftos-aiorocksdb

config:
  consensus:
    algorithm: raftos
  database:
    engine: aiorocksdb
