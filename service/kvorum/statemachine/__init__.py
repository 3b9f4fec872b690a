"""
The replicated state machine: what the log means, as rows in one ordered map.

Deterministic and pure over the `StorageEngine` port: no clock, no randomness, no configuration. Reading decides *what*
the answer is; *when* a read is legal is routing's business. Begin with `executor`, which applies entries and
answers reads. docs/internals/architecture.md lists the rooms in their order, and DESIGN.md gives the reasons.
"""
