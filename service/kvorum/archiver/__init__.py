"""
The process of ``kvorum archive`` (docs/operations/archive.md).

`copier` copies the entries that `nodes` hand out; beside it, `keeper` takes the backups that they build on and
applies retention. Each has a thread, and blocks. The format is in `kvorum.backup`.
"""
