"""
Measures how long a node waits for its log, its store, a processor and its links (consensus/DESIGN.md#sick-nodes).

Everything is sampled at the ticks, so requests pay nothing. Only 20 ms of a tick's delay count, so a loop that is
busy or paused does not make its disk look slow.
"""

from __future__ import annotations

from collections import deque
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.consensus.loop.ticker import TICK_S
from kvorum.core.status import Sickness

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum.core.ids import Index, NodeId

FLOOR_S: Final = 0.03
"""Shorter waits are noise."""

WINDOW_S: Final = 2.0
LOST_S: Final = 0.5
"""Waits have lasted if they took this much of the window. One wait counts for a third of that at most."""

BUSY_LOST_S: Final = 1.5
"""The same for the log of a busy node, which shares the disk with its flushes and compactions."""

_PEER_TRIPS: Final = 2
"""
Round trips that pass while a peer hears of slow links, measures its own, and tells. Until then the peer seems swift.
The waits for ticks between these steps add up to `GAP_S`.
"""

TOLD_S: Final = 3.0
"""Peers are told of a longer window: of nodes that recover together, the last one is not slower than the others."""

TOLD_LINKS_S: Final = 1.0
"""Peers are told of the worst links in this time: a peer's round trip may be older than the own one."""

GAP_S: Final = 0.3
"""No pause between two ticks is this long. Before such a look the node was no member, or had no peers."""

STARVED_SHARE: Final = 0.2
"""A late loop that has used more of a processor is busy, not starved."""

TIMER_S: Final = 0.002
"""Timers are this late on any machine."""

BUSY_SHARE: Final = 0.4
"""Beyond this share of a processor, a stalled store and slow round trips are due to the node's load."""

STORE_SHARE: Final = 0.75
"""A loop that has stood still mostly in reads and applies waits for its store."""

DRIFT: Final = 0.1 / 3600
"""A link that stays slower by 100 ms is taken for a longer one after an hour."""


class Waits:
    """The recent waits for one thing."""

    def __init__(self) -> None:
        self.current_s = 0.0
        """The wait under way."""
        self._ended: deque[tuple[float, float]] = deque()
        """When each wait ended, and its length."""
        self._in_a_row = 0
        """Long waits with nothing swift between them."""
        self._row_from = 0.0

    def end(self, now: float, wait_s: float) -> None:
        """Something was done after this wait."""
        self.current_s = 0.0
        if not self._in_a_row:
            self._row_from = now
        self._in_a_row = self._in_a_row + 1 if wait_s > FLOOR_S else 0
        if wait_s > 0:
            self._ended.append((now, wait_s))
        while self._ended and self._ended[0][0] < now - TOLD_S:
            self._ended.popleft()

    def _within(self, now: float, window_s: float) -> list[float]:
        return [self.current_s, *[wait_s for ended, wait_s in self._ended if ended > now - window_s]]

    def figure(self, now: float, window_s: float = WINDOW_S) -> float:
        """The mean length of the wait that work meets at a random moment."""
        return sum(wait_s**2 for wait_s in self._within(now, window_s)) / WINDOW_S

    def have_lasted(self, now: float, enough_s: float = LOST_S) -> bool:
        """Whether long waits take much of the time, or little work has met nothing else for a while."""
        lost_s = sum(min(wait_s, enough_s / 2.9) for wait_s in self._within(now, WINDOW_S) if wait_s > FLOOR_S)
        return lost_s >= enough_s or (lost_s > 0 and self._in_a_row > 3 and now - self._row_from > WINDOW_S)


class Progress(Waits):
    """The waits for a position that moves on, such as the commit index."""

    _position: int = 0
    _was_behind = False

    def look(self, now: float, step_s: float, position: int, *, is_behind: bool) -> None:
        """Update the current wait, which grows if the position was behind at the last look and has not moved since."""
        if position != self._position or (self._was_behind and not is_behind):
            self.end(now, self.current_s)
        elif self._was_behind:
            self.current_s += step_s
        self._position, self._was_behind = position, is_behind


class _Peak:
    """The longest of the delays that were noted within `TOLD_LINKS_S`."""

    def __init__(self, now: float) -> None:
        self._candidates = deque([(now, 0.0)])
        """The delays that no later one has reached, with their times. So the oldest is the longest."""

    def note(self, now: float, delay_s: float) -> None:
        candidates = self._candidates
        while candidates and candidates[-1][1] <= delay_s:
            candidates.pop()
        candidates.append((now, delay_s))
        while now - candidates[0][0] > TOLD_LINKS_S:
            candidates.popleft()

    @property
    def delay_s(self) -> float:
        return self._candidates[0][1]


class Sample(NamedTuple):
    """What a node sees at a tick. The times are totals."""

    cpu_s: float
    store_s: float
    """Time in reads and applies."""
    syncs: int
    is_syncing: bool
    commit_index: Index
    last_index: Index
    applied_index: Index
    is_stalled: bool
    """The store refuses writes."""


class Meter:
    """All waits of one node."""

    def __init__(self, now: float, hang_s: float) -> None:
        """One wait of ``hang_s`` for log or store is enough."""
        self._hang_s = hang_s
        self.log, self.commit, self._apply = Progress(), Progress(), Progress()
        self._loop, self._loop_in_store = Waits(), Waits()
        self._looked = now, 0.0, 0.0
        self._cpu_share = self._late_share = 0.0
        """Of the last second or so: the time at work, and the time that the loop was late without working."""
        self._trips: dict[NodeId, tuple[int, float, float, float]] = {}
        """By peer: its process, the usual round trip, the last one, and when that was."""
        self._links_s = self._links_slow_s = 0.0
        self._links_peak = _Peak(now)
        self._is_busy = False
        self.follows_from = now
        """Since when the node has the same work as its peers."""
        self.stood_at = -inf
        """When the loop last stood still."""
        self.waits = False
        """Whether something waits for longer than the floor."""

    def look(self, now: float, late_s: float, sample: Sample) -> float:
        """Take the sample of a tick that came so late; returns the time for which it counts."""
        (then, cpu_s, store_s), self._looked = self._looked, (now, sample.cpu_s, sample.store_s)
        passed_s, cpu_s = now - then, sample.cpu_s - cpu_s
        step_s = self._step_s(now, passed_s, late_s)
        self._cpu_share += (cpu_s - self._cpu_share * passed_s) / max(1.0, passed_s)
        self._late_share += (max(0.0, late_s - cpu_s - TIMER_S) - self._late_share * passed_s) / max(1.0, passed_s)
        is_busy = self._is_busy = self._cpu_share > BUSY_SHARE
        stood_s = late_s - cpu_s if cpu_s < STARVED_SHARE * passed_s else 0.0
        self._loop.end(now, stood_s)
        self._loop_in_store.end(now, min(stood_s, sample.store_s - store_s))
        self.log.look(now, step_s, sample.syncs, is_behind=sample.is_syncing)
        self.commit.look(now, step_s, sample.commit_index, is_behind=sample.commit_index < sample.last_index)
        self._apply.look(now, step_s, sample.applied_index, is_behind=sample.is_stalled and not is_busy)
        self._links_slow_s = self._links_slow_s + step_s if self._has_slow_links(now) and not is_busy else 0.0
        self._links_peak.note(now, self._links_s)
        if stood_s > FLOOR_S:
            self.stood_at = now
        self.waits = (
            max(stood_s, self.log.current_s, self._apply.current_s, self.commit.current_s, self._links_s) > FLOOR_S
        )
        return step_s

    def _step_s(self, now: float, passed_s: float, late_s: float) -> float:
        if passed_s - late_s > GAP_S:
            self.follows_from = now
            return 0.0
        return passed_s - max(0.0, late_s - TICK_S)

    def _has_slow_links(self, now: float) -> bool:
        """A round trip also waits for the own loop, more than once."""
        if self._links_s <= FLOOR_S:
            return False
        return self._links_s > 4 * self._loop_delay_s(now, WINDOW_S)

    def _loop_delay_s(self, now: float, window_s: float) -> float:
        """How long a round trip waits for this loop. Round trips are slow at once, while a window's mean must grow."""
        lately_s = self._loop.figure(now, LOST_S) * WINDOW_S / LOST_S
        return max(self._loop.figure(now, window_s), lately_s)

    def round_trip(self, now: float, peer: NodeId, process: int, trip_s: float) -> None:
        """A peer has answered. Its usual round trip is the shortest one to this process: the distance."""
        known, usual_s, _, then = self._trips.get(peer, (None, inf, inf, now))
        usual_s = min(trip_s, usual_s + DRIFT * (now - then)) if known == process else trip_s
        self._trips[peer] = process, usual_s, trip_s, now

    def distance_s(self, peer: NodeId) -> float:
        """The usual round trip to a peer."""
        return self._trips[peer][1] if peer in self._trips else 0.0

    def delay_s(self, peer: NodeId) -> float:
        """By how much the last round trip to a peer exceeded the usual one."""
        if peer not in self._trips:
            return 0.0
        _, usual_s, trip_s, _ = self._trips[peer]
        return trip_s - usual_s

    def look_at_links(self, voters: Iterable[NodeId], quorum: int) -> None:
        """Note by how much the round trips to the swiftest quorum exceed the usual ones."""
        delays_s = sorted(self.delay_s(voter) for voter in voters if voter in self._trips)
        self._links_s = max(delays_s[: quorum - 1], default=0.0)

    def figures(self, now: float, window_s: float = TOLD_S) -> dict[str, float]:
        """See `judge.Vitals.waits`."""
        loop_s = self._loop.figure(now, window_s)
        if window_s == TOLD_S:  # this loop slows the round trips of the peers, who must not blame their links
            network_s = max(self._links_s, self._links_peak.delay_s) + self._loop_delay_s(now, window_s)
        else:
            network_s = self._links_s + loop_s
        return {
            Sickness.STORE: loop_s + self._apply.figure(now, window_s),
            # For 10 ms of work: on a crowded machine the leader waits longest only because it has most to do.
            Sickness.CPU: 0.01 * self._late_share / max(self._cpu_share, 0.01),
            Sickness.DISK: self.log.figure(now, window_s),
            Sickness.NETWORK: network_s,
        }

    def told(self, now: float) -> dict[str, float]:
        """The figures for peers. A node that has hardly worked yet has not waited, but must not count as swift."""
        unknown = (Sickness.STORE, Sickness.CPU, Sickness.DISK) if now < self.follows_from + WINDOW_S else ()
        return self.figures(now) | dict.fromkeys(unknown, WINDOW_S)

    def slow(self, now: float, *, leads: bool = False) -> dict[str, float]:
        """See `judge.Facts.slow`. A loop that stands still slows everything else, so it comes first."""
        stands = self._loop.have_lasted(now)
        in_store = self._loop_in_store.figure(now) > STORE_SHARE**2 * self._loop.figure(now)
        # A large write takes long everywhere: then the commit waits too.
        log_hangs = self.log.current_s >= max(self._hang_s, 2 * self.commit.current_s)
        # Followers begin to measure their links at the leader's first question.
        peers_need_s = 0.0 if leads else _PEER_TRIPS * self._links_s + GAP_S
        lasted = {
            Sickness.STORE: (stands and in_store)
            or self._apply.current_s >= self._hang_s
            or self._apply.have_lasted(now),
            Sickness.CPU: stands,
            Sickness.DISK: log_hangs or self.log.have_lasted(now, BUSY_LOST_S if self._is_busy else LOST_S),
            Sickness.NETWORK: self._links_slow_s >= max(LOST_S, peers_need_s),
        }
        return {reason: wait_s for reason, wait_s in self.figures(now, WINDOW_S).items() if lasted[reason]}
