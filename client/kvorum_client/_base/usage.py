"""
How a room says what its keys are for. The console and ``kvorum space`` add the answers up.

To unpack a key takes longer than all the rest. So a room first looks at the bytes of its usual keys.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_client.tuples import unpack

if TYPE_CHECKING:
    from collections.abc import Callable


class Use(NamedTuple):
    """What a key is for. The key of a body does not tell its job's state, so a finished job names its bodies."""

    part: str
    bodies: tuple[bytes, ...] = ()
    """Keys that seem to be of `QUEUES`, but belong to this part."""
    by_value: Callable[[bytes], Use] | None = None
    """Gives the final answer, if that depends on the key's value."""


class Home(NamedTuple):
    """A room's subspace. The keys that a room gets and names begin with ``name``, without the program's path."""

    name: str
    use_of: Callable[[bytes], Use | None]
    """Gives None for a program's own key."""


RESULTS: Final = Use("results")
QUEUES: Final = Use("queues")
DEAD: Final = Use("dead letters")
SESSIONS: Final = Use("sessions")
CACHES: Final = Use("caches")
MESSAGES: Final = Use("messages")
LOCKS: Final = Use("locks")


def below_home(key: bytes) -> tuple[Any, ...]:
    """The elements after the home's name; none if another program has written a key that is no tuple."""
    try:
        return unpack(key)[1:]
    except ValueError:
        return ()
