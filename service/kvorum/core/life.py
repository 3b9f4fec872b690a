"""
Lives of a cluster: each one has its own id, and versions that no other one hands out (cluster/DESIGN.md#bootstrap).

A life begins when a cluster is formed, and when a snapshot is restored. Its first log index is the time of that moment
in microseconds since 1970, plus a random part. A life that takes fewer than a million writes a second stays below
every life that begins later, and Node.js clients, which hold versions in a double, can count on like this until 2255.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.core.ids import Incarnation, Index

RANDOM_PART: Final = 2**40
"""Bound of the random part, in indexes: two clusters restored from one file in the same minute stay apart for years."""

FIRST_INDEX_MAX: Final = 2**52
"""Highest index at which a cluster may begin: as many versions again are left that a double holds (Node.js clients)."""

BIRTH_TERM: Final = 1
"""Term of the first configuration of a cluster that is formed; elections begin after it."""

CLUSTER_ID_BYTES: Final = 16
_HALF: Final = 8

_CLOSED: Final = 1 << 63
"""Set in the first half of the id of a cluster that was formed closed."""


def first_index(now_ms: int, draw: Callable[[int], int], *, after: Index = 0, after_ms: int = 0) -> Index:
    """
    Index at which a new life begins.

    Args:
        now_ms: Wall clock, milliseconds since 1970.
        draw: Gives a random number from 0 to below its argument: ``random.randrange`` or ``secrets.randbelow``.
        after: For a restored cluster: the index of its snapshot.
        after_ms: Time of the entry there; the former life may have gone on since then. 0 if it is not known.
    """
    gone_on = 1000 * max(0, now_ms - after_ms) if after_ms else RANDOM_PART
    return max(1000 * now_ms, after + gone_on if after else 0) + 1 + draw(RANDOM_PART)


def make_cluster_id(first: Index, incarnation: Incarnation, *, closed: bool = False) -> bytes:
    """
    Id of the cluster that a data directory forms: its first index, then the directory's random incarnation.

    Args:
        first: Where its log begins.
        incarnation: Of the data directory.
        closed: Whether it asks from its first moment who somebody is. Every node that enters it learns that from the
            id, so no node lets anybody in before it has heard a leader.
    """
    return (first | _CLOSED * closed).to_bytes(_HALF) + incarnation.to_bytes(_HALF)


def first_index_of(cluster_id: bytes) -> Index:
    """Where the log of a cluster begins. Clusters formed by 0.1.0 have other ids and begin at 1."""
    return int.from_bytes(cluster_id[:_HALF]) & ~_CLOSED


def is_formed_closed(cluster_id: bytes) -> bool:
    """Whether a cluster that has just been formed is closed. Later, its log says whether it still is."""
    return bool(int.from_bytes(cluster_id[:_HALF]) & _CLOSED)


def formed_by(cluster_id: bytes) -> Incarnation:
    """Incarnation of the data directory that formed a cluster."""
    return int.from_bytes(cluster_id[_HALF:])
