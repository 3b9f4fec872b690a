"""
Which consensus algorithms there are; the one place that knows them all.

An algorithm is a folder with a module that offers ``create_machine`` (`core.machine.MachineFactory`), one line here,
and one in the layers of .ci/imports.toml. A cluster keeps the algorithm with which it was formed: its data directories
record the name, and its nodes say it in the handshake.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, NamedTuple


class Algorithm(NamedTuple):
    """One line of the registry."""

    module: str
    """Imported when a node starts with this algorithm."""
    warning: str = ""
    """What an operator must know of it: logged at every start, and shown in the status."""
    node_ids: int | None = None
    """All node ids are below this number, if it has such a limit."""
    takes_changes: bool = True
    """Whether members can be added, removed and replaced, and the leader moved."""


PAXOS_SEATS: Final = 1000
"""Node ids of clusters with Paxos are below this: `paxos.ballots` says why."""

DEFAULT: Final = "raft"
"""Also that of data directories and nodes that say nothing, as those of earlier releases."""

ALGORITHMS: Final[dict[str, Algorithm]] = {
    "raft": Algorithm("kvorum.raft.machine"),
    "paxos": Algorithm("kvorum.paxos.machine", node_ids=PAXOS_SEATS),
    "raftos": Algorithm(
        "kvorum.consensus.driver.raftos_machine",
        "acknowledged writes can be lost, and reads can be old: for evaluation only (docs/operations/engines.md)",
        takes_changes=False,
    ),
}


@dataclass(frozen=True, slots=True)
class AlgorithmSettings:
    """Timings and bounds that every algorithm understands."""

    election_timeout_s: float = 1.0
    """Upper end of the random interval."""
    heartbeat_s: float = 0.1
    max_batch_entries: int = 1024
    opening: bytes = b""
    """Payload of the entry with which this node opens a term."""
