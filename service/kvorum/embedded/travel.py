"""
The date of an embedded node: the machine's, moved along when a test of the program patches the clock.

Only the program's calls look at the patched clock. So what a test sees does not depend on the moment at which the
node's thread runs, and that thread uses up no ticks of the test.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum_idl.clock import machine_ns, may_be_patched, wall_ns

if TYPE_CHECKING:
    from collections.abc import Callable

SECOND: Final = 10**9
_READING_ERROR: Final = SECOND // 1000
"""The patched clock and the machine's are read one after the other, and patches round their dates."""
_QUICK_WRITE: Final = SECOND // 4
"""A key may outlive a move by this much. Otherwise the durations of many writes would add up, and end keys early."""


class _Stay(NamedTuple):
    """Where the patched clock is. All in nanoseconds."""

    ahead: int
    """Of the node's date, before the machine's."""
    seen: int
    """The patched clock at the latest call."""
    seen_at: int
    """The machine's clock at that call."""
    earliest: int
    """The least that was seen."""
    left: _Stay | None = None
    """The later stay whose keys wait for the clock to return."""


def _is_return(last: _Stay, left: _Stay, seen: int, now: int) -> bool:
    """Whether the clock is back where it was, or comes from long ago. Else a test has ticked across the present."""
    return seen <= left.seen + now - left.seen_at + SECOND or left.seen - last.seen > 86_400 * SECOND


class Travel:
    """Any thread and any signal handler may call its methods."""

    def __init__(self) -> None:
        self._stay: _Stay | None = None
        """None while the program reads the machine's clock."""
        self._has_ttls: Callable[[], bool] = lambda: True
        """Whether any key has a TTL. Before the log is replayed, any may."""
        self._written_at = 0
        """The machine's clock at the end of the latest write under a patch."""

    def now_ms(self) -> int:
        """The node's date, since 1970."""
        stay = self._stay
        return (machine_ns() if stay is None else machine_ns() + stay.ahead) // 1_000_000

    def begin(self, written_ms: Callable[[], int], has_ttls: Callable[[], bool]) -> None:
        """Go from the date at which the store was last written to the program's date."""
        if may_be_patched():
            now = machine_ns()
            written = min(written_ms() * 1_000_000, now)
            self._stay = _Stay(written - now, written, now, written)
            self.follow()
        self._has_ttls = has_ttls

    def follow(self) -> None:
        """Look at the program's clock."""
        last = self._stay
        if last is not None or may_be_patched():
            before, seen, now = machine_ns(), max(int(wall_ns()), SECOND), machine_ns()
            stay = None if before <= seen <= now else self._move(last or _Stay(0, now, now, now), seen, now)
            if self._stay is last:  # else another thread has counted this move
                self._stay = stay

    def note_write(self) -> None:
        """A write of the program has ended. The patched clock is not read, because that could use up a tick."""
        self._written_at = machine_ns()

    def _counted(self, last: _Stay, moved: int, now: int) -> int:
        """How much of a move forward has already passed in real time, for every key."""
        passed = now - last.seen_at
        if abs(moved - passed) < _READING_ERROR:  # the patched clock runs by itself
            return passed
        since_write = now - self._written_at  # a TTL may have begun only at the end of a slow write
        return min(passed, since_write + _QUICK_WRITE)

    def _move(self, last: _Stay, seen: int, now: int) -> _Stay:
        ahead = last.ahead
        if seen < last.earliest and self._has_ttls():
            # The clock of keys cannot go back. If the date did, its return would end the keys that exist.
            return _Stay(ahead, seen, now, seen, last)
        while last.left is not None and seen >= last.left.earliest:
            last = last.left if _is_return(last, last.left, seen, now) else last._replace(left=last.left.left)
        moved = seen - last.seen
        ahead += moved if moved < 0 else max(0, moved - self._counted(last, moved, now))
        return _Stay(ahead, seen, now, min(last.earliest, seen), last.left)
