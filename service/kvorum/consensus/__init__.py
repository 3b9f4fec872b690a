"""
This node's share in the log: `consensus.Consensus` puts the parts together and says who hears of what.

`manager` drives one pure algorithm and carries out its effects in order. `proposals` keeps the writes that wait for
their entry, `reads` those that wait for an index, `applier` feeds the state machine in slices. `standing` says whether
this node takes part and whom it follows, `contacts` when each peer was last heard, `status` what is told of both.
`timekeeper` ends leases and keys by `lease_times`, `key_clock` and `wall_clocks`; `renewals` prolongs leases.
`entrance` begins a log; `snapshots`, `compaction`, `retention` and `stale_deadlines` keep it and the store bounded.
Nothing here opens a socket, a file or a thread: those come in through `core.ports`.
"""
