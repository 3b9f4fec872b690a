"""
Checks the promises of the memory cache (docs/guarantees.md) against what programs were told.

The judge sees only calls and elections. Each value is the number of the call that wrote it, and each increment of a
counter has a digit of its own. A write takes effect once, so it lies before the end of any read that has seen it.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import TYPE_CHECKING, Final

from kvorum_sim.cache.calls import NEVER, READS
from kvorum_sim.probes import Probe

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from kvorum_sim.cache.calls import Call, Moment

STALE_S: Final = 0.25
"""As the guarantees say. It is not imported, so that the product cannot change it unnoticed."""

BASE: Final = 8
"""An increment adds a power of this number, so a sum shows how often each one has counted."""


class Judge:
    """
    The judge of one history.

    Args:
        calls: All calls, in the order in which they began.
        told: When a program first learnt through the store that a call has returned, by program and call's number.
    """

    def __init__(self, calls: Sequence[Call], told: Mapping[tuple[str, int], Moment]) -> None:
        self.probes: Counter[str] = Counter()
        self._calls = calls
        self._known = dict(told)
        """When a program first knew of a write, by program and write's number."""
        self._by_key: defaultdict[bytes, list[Call]] = defaultdict(list)
        for call in calls:
            self._by_key[call.key].append(call)
            seen = call.result if call.kind in READS else call.number
            if call.is_ok and seen is not None:
                self._known[call.program, seen] = min(call.ended, self._known.get((call.program, seen), NEVER))
        self._clears = [call for call in calls if call.kind == "CLEAR"]
        self._settled = {call: self._settled_at(call) for call in calls if call.kind not in READS}
        self._first_read = _first_reads(calls)

    def _settled_at(self, write: Call) -> Moment:
        """From when on a write cannot take effect any more."""
        if write.is_ok:
            return write.ended
        own = (call for call in self._calls if call.program == write.program and call.kind not in READS)
        return min((call.ended for call in own if call.is_ok and call.begun > write.ended), default=NEVER)

    def findings(self) -> Iterator[str]:
        """Each broken promise."""
        for calls in self._by_key.values():
            changes = [call for call in calls if call.kind in ("SET", "DELETE")] + self._clears
            for call in calls:
                if call.is_ok and not call.is_dropped:
                    yield from self._of_call(call, calls, changes)

    def _of_call(self, call: Call, of_its_key: list[Call], changes: list[Call]) -> Iterator[str]:
        if call.kind == "ADD":
            yield from self._of_add(call, [other for other in of_its_key if other.kind == "ADD"])
        elif call.kind == "INCREMENT_OR_ADD":
            yield from self._of_increment(call, of_its_key)
        elif call.kind in READS and call.result is None:
            yield from self._of_miss(call, changes)
        elif call.kind in READS:
            yield from self._of_hit(call, of_its_key, changes)

    # --- reads ---

    def _precedes(self, earlier: Call, later: Call) -> bool:
        """Whether the first write cannot take effect after the second one, which has succeeded."""
        if earlier.program == later.program:
            return earlier.ended < later.begun
        return self._settled[earlier] < later.begun

    def _is_older(self, source: Call, change: Call) -> bool:
        """Whether a write whose value was read has taken effect before a change."""
        return self._precedes(source, change) or self._first_read[source.number] < change.begun

    def _why_seen(self, write: Call, read: Call) -> str:
        """Why a read must show a write that has returned before it; empty if it need not."""
        if read.kind == "strict read":
            return "the read is strict"
        if read.begun.seconds - write.ended.seconds >= STALE_S:
            return f"that was at least {STALE_S} s before"
        if self._known.get((read.program, write.number), NEVER) < read.begun:
            return "its program knew of that"
        return ""

    def _of_hit(self, read: Call, of_its_key: list[Call], changes: list[Call]) -> Iterator[str]:
        source = next((call for call in of_its_key if call.kind in ("SET", "ADD") and call.number == read.result), None)
        if source is None or source.begun > read.ended:
            yield f"{read} has a value that nobody had written"
            return
        for newer in changes:
            if not (self._is_older(source, newer) and newer.has_returned_before(read.begun)):
                continue
            if why := self._why_seen(newer, read):
                yield f"{read} has the older value of {source}, although {newer} had returned, and {why}"
            self.probes[Probe.CACHE_STALE] += 1

    def _of_miss(self, read: Call, changes: list[Call]) -> Iterator[str]:
        removals = [call for call in changes if _may_remove(call) and call.begun < read.ended]
        for write in changes:
            if not (write.kind == "SET" and _is_there_for(write, read) and self._why_seen(write, read)):
                continue
            if all(self._precedes(removal, write) for removal in removals):
                yield f"{read} misses {write} within one leadership"

    # --- increments and adds ---

    def _of_increment(self, increment: Call, others: list[Call]) -> Iterator[str]:
        total = increment.result or 0
        if total >= BASE * max(other.delta for other in others if other.begun < increment.ended):
            yield f"{increment} has a sum that nobody had added"
        for other in others:
            times = _times_in(increment, other)
            if times > 1:
                yield f"{other} counts {times} times in {increment}"
            elif not times and (other is increment or _is_there_for(other, increment)):
                yield f"{other} is missing in the sum of {increment}"
        yield from _counted_under_two_leaders(increment, others)

    def _of_add(self, add: Call, others: list[Call]) -> Iterator[str]:
        rivals = [other for other in others if other is not add and other.begun < add.ended]
        if not add.result and not any(map(_may_have_won, rivals)):
            yield f"{add} has lost, and no other add has won"
        for rival in rivals:
            if add.result and rival.result and _in_one_leadership(add, rival):
                yield f"{add} and {rival} have both won within one leadership"


def _first_reads(calls: Sequence[Call]) -> dict[int, Moment]:
    """When a read first returned the value of a write, by the write's number."""
    first: dict[int, Moment] = {}
    for call in calls:
        if call.kind in READS and call.result is not None:
            first[call.result] = min(call.ended, first.get(call.result, NEVER))
    return first


def _counted_under_two_leaders(increment: Call, others: list[Call]) -> Iterator[str]:
    for earlier in others:
        if earlier.is_ok and not earlier.is_dropped and _under_two_leaders(earlier, increment):
            for each in others:
                if _times_in(earlier, each) and _times_in(increment, each):
                    yield f"{each} counts under two leaders: in {earlier}, and in {increment}"


def _times_in(summed: Call, increment: Call) -> int:
    return (summed.result or 0) // increment.delta % BASE


def _may_remove(change: Call) -> bool:
    """A set that is dropped deletes its key. One that was given up may have been dropped."""
    return change.kind != "SET" or change.is_dropped or not change.is_ok


def _is_there_for(write: Call, later: Call) -> bool:
    """Whether a write was stored before a call, and the leader has stayed."""
    return write.has_returned_before(later.begun) and not write.is_dropped and _in_one_leadership(write, later)


def _under_two_leaders(earlier: Call, later: Call) -> bool:
    return earlier.ended.elections < later.begun.elections


def _may_have_won(add: Call) -> bool:
    """An add may win under one leader, lose its reply, and then be dropped."""
    return not add.is_ok or bool(add.result) or add.is_dropped


def _in_one_leadership(one: Call, other: Call) -> bool:
    return min(one.begun, other.begun).elections == max(one.ended, other.ended).elections
