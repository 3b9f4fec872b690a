"""What a node tells its peers and the command about its store and rebuild (docs/internals/formats/peer-frames.md)."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field, fields
from typing import Final, Self

from kvorum.core.errors import RemoteError

REPORT_REQUEST: Final = b'{"stream": "rebuild-report"}'
BEGIN_REQUEST: Final = b'{"stream": "rebuild"}'
"""Requests for a stream of one item, a `Report`. The second one first begins a rebuild, unless one is under way."""

TRUSTING_REQUEST: Final = b'{"stream": "rebuild trusting the leader"}'
"""As `BEGIN_REQUEST`, but also if the replicas differ and no majority agrees."""


class Phase:
    """Where the last attempt of a process stands."""

    NONE: Final = "none"
    CHECKING: Final = "checking"
    COPYING: Final = "copying"
    DONE: Final = "done"
    REFUSED: Final = "refused"
    """The attempt has ended before it wrote anything."""
    FAILED: Final = "failed"

    RUNNING: Final = (CHECKING, COPYING)


@dataclass(frozen=True, slots=True)
class Report:
    """One node at one moment."""

    node_id: int = 0
    phase: str = Phase.NONE
    reason: str = ""
    """Why the attempt was refused or has failed, and what to do."""
    received_bytes: int = 0
    progress: int = 0
    """Rises while the attempt advances, and afterwards while the node applies entries."""
    is_ready: bool = False
    is_damaged: bool = False
    store_bytes: int = 0
    applied_index: int = 0
    quorum: int = 0
    """Of the voters that this node knows. The asker may have missed a change of the members."""
    knows_dispute: bool = False
    """Whether replicas differ, and no majority agrees."""
    receivers: list[int] = field(default_factory=list)
    """The members that draw a snapshot from this node."""

    def encode(self) -> bytes:
        """As JSON."""
        return json.dumps(asdict(self)).encode()

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """Ignores the fields of later releases. Raises RemoteError if the data hold no report."""
        try:
            found = json.loads(data)
            values = {each.name: found[each.name] for each in fields(cls)}
        except (ValueError, KeyError, TypeError, RecursionError) as error:
            msg = f"the report on a rebuild does not parse: {error!r}"
            raise RemoteError(msg) from error
        if any(type(values[name]) is not type(default) for name, default in asdict(cls()).items()):
            msg = "the report on a rebuild has a field of a wrong type"
            raise RemoteError(msg)
        return cls(**values)
