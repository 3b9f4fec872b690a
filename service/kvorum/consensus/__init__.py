"""
This node's share in the replicated log. Begin with `consensus.Consensus`, which creates the parts and connects them.

docs/internals/architecture.md lists the rooms in their order, and each room's docstring says what it holds.
Nothing here opens a socket, a file or a thread: those come in through `core.ports`.
"""
