"""
Decides what a node may do with its disks (space/DESIGN.md).

`usage` names what is measured, and `plan` turns that into decisions. `watch` keeps the latest plan for the other parts.
`sizes` fits the files to a small disk, `merges` says whether a compaction fits, and `reserve` serves a full store.
`lows` remembers enough to tell how much a node has grown since its peers reported.
"""
