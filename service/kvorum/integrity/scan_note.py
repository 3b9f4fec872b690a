"""What a node knows of the cluster's scans. The node keeps this note in a file, and sends it to its peers."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple, Self
from zlib import crc32

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum.core.cluster import Configuration

RETRY_PARTS: Final = 8
"""An incomplete scan is repeated after one such part of the interval."""


class Round(NamedTuple):
    """One scan of the cluster. Later rounds compare as greater, whatever the clocks say."""

    number: int
    """0 is no scan, but the moment from which the first interval counts."""
    applied_index: int
    began_ms: int


class Replica(NamedTuple):
    """The hash of one data directory."""

    node_id: int
    incarnation: int
    state_hash: str


@dataclass
class Note:
    """See the module text."""

    latest: Round
    own: Replica | None = None
    """This node's result of the latest round."""
    complete: Round | None = None
    """The last round in which every voter had a result."""
    unequal: list[Replica] = field(default_factory=list)
    """The results of the last round in which they differed. A complete round with equal results clears them."""
    is_reading: bool = False
    can_read: bool = False

    def encode(self) -> bytes:
        """A checksum and JSON. Without the checksum, a flipped bit could look like a replica that differs."""
        text = json.dumps(vars(self)).encode()
        return b"%08x %s" % (crc32(text), text)

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """Raises ValueError unless `encode` has made the data."""
        checksum, _, text = data.partition(b" ")
        if int(checksum, 16) != crc32(text):
            msg = "its checksum is wrong"
            raise ValueError(msg)
        try:
            found = json.loads(text)
            return cls(
                _round(*found["latest"]),
                _replica(*found["own"]) if found["own"] else None,
                _round(*found["complete"]) if found["complete"] else None,
                [_replica(*each) for each in found["unequal"]],
                bool(found["is_reading"]),
                bool(found["can_read"]),
            )
        except (KeyError, TypeError, OverflowError, RecursionError) as error:
            msg = f"it has another form: {error!r}"
            raise ValueError(msg) from error

    @property
    def incomplete(self) -> int:
        """How many rounds have begun since the last complete one."""
        return self.latest.number - (self.complete.number if self.complete else 0)

    def pause_s(self, interval_s: float, *, all_can_read: bool) -> float:
        """The time from the latest round to the next one."""
        return interval_s / RETRY_PARTS if self.incomplete and all_can_read else interval_s

    def compare(self, others: Iterable[Note], members: Configuration) -> None:
        """Judge the results of the latest round. A data directory that has left the cluster does not count."""
        results = _seated((note.own for note in (self, *others) if note.own and note.latest == self.latest), members)
        is_complete = set(members.voters) <= {replica.node_id for replica in results}
        if is_complete:
            self.complete = self.latest
        earlier = _seated(self.unequal, members)
        says_as_much = _differ(results) and len(results) >= len(earlier)
        if not (is_complete or says_as_much):
            results = earlier
        self.unequal = results if _differ(results) else []

    def groups(self) -> list[list[int]]:
        """If replicas differ: the nodes that agree with each other, the largest group first."""
        by_hash: dict[str, list[int]] = {}
        for replica in self.unequal:
            by_hash.setdefault(replica.state_hash, []).append(replica.node_id)
        return sorted(by_hash.values(), key=len, reverse=True)


def _round(number: int, applied_index: int, began_ms: int) -> Round:
    return Round(int(number), int(applied_index), int(began_ms))


def _replica(node_id: int, incarnation: int, state_hash: str) -> Replica:
    return Replica(int(node_id), int(incarnation), str(state_hash))


def _seated(replicas: Iterable[Replica], members: Configuration) -> list[Replica]:
    return sorted(replica for replica in replicas if members.seats(replica.node_id, replica.incarnation))


def _differ(replicas: Iterable[Replica]) -> bool:
    return len({replica.state_hash for replica in replicas}) > 1
