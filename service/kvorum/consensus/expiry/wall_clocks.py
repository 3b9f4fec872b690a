"""
What time it is, as far as the wall clocks of a majority of the voters attest it (consensus/DESIGN.md#downtime).

Every node asks its peers for their time once a second, so that it knows when it comes to lead. An answer was made
between the question and its arrival, and is carried forward by the monotonic clock: it gives a lower and an upper bound
of that peer's clock, however long the frames took.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.consensus.base import frames

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kvorum.consensus.base.contacts import Contacts
    from kvorum.consensus.base.settings import Dependencies
    from kvorum.consensus.base.standing import Standing
    from kvorum.core.ids import NodeId

ASK_S: Final = 1.0
ASK_SOON_S: Final = 0.1
"""Between two questions to a peer; the second while its time is unknown."""

KEPT_S: Final = 10.0
"""How long an answer counts: a leader that has died is still a witness for its successor."""

AGREE_MS: Final = 1000
"""Clocks that are closer than this agree."""


class Attested(NamedTuple):
    """Milliseconds since 1970."""

    earliest_ms: int
    """A majority says that it is this time or later."""
    latest_ms: int
    """A majority says that it is this time or earlier."""
    by_quorum: bool
    """False if too few have answered: then these are the bounds of those who have."""
    by_all: bool


class _Answer(NamedTuple):
    wall_ms: int
    asked_ms: int
    heard_ms: int


class WallClocks:
    """The time that the wall clocks of a majority of the voters attest, found by asking the peers."""

    def __init__(self, standing: Standing, contacts: Contacts, dependencies: Dependencies, first_number: int) -> None:
        """``first_number`` differs for each process, so that an answer to an earlier one fits no question."""
        self._standing = standing
        self._contacts = contacts
        self._clock = dependencies.clock
        self.machine_ms = dependencies.wall_ms
        self._logger = dependencies.logger
        self._started_ms = self._now_ms()
        self._first_number = first_number
        self._asked_ms: dict[NodeId, int] = {}
        self._answers: dict[NodeId, _Answer] = {}
        self._is_wrong = False
        self._offset_ms: int | None = None
        self.send: Callable[[NodeId, int, Sequence[bytes]], bool] = lambda *_: False
        """Gives one frame to a peer."""
        self.on_round_trip: Callable[[NodeId, float], None] = lambda *_: None

    def _now_ms(self) -> int:
        return int(self._clock() * 1000)

    def attested(self) -> Attested:
        """The present time."""
        standing, own = self._standing, self.machine_ms()
        if standing.is_sole_voter:
            return Attested(own, own, by_quorum=True, by_all=True)
        now, members = self._now_ms(), standing.members
        lower, upper = [own], [own]
        for voter in members.voters:
            answer = self._answers.get(voter)
            if answer is not None and now - answer.heard_ms < KEPT_S * 1000:
                lower.append(answer.wall_ms + now - answer.heard_ms)
                upper.append(answer.wall_ms + now - answer.asked_ms)
        count = min(members.quorum, len(lower))
        by_all = len(lower) >= len(members.voters)
        return Attested(sorted(lower)[-count], sorted(upper)[count - 1], count == members.quorum, by_all)

    # --- the time of entries ---

    def stamp_ms(self) -> int:
        """The time for an entry: it runs with the monotonic clock from `set_stamp` on; without that it is 0."""
        return 0 if self._offset_ms is None else self._now_ms() + self._offset_ms

    def set_stamp(self, wall_ms: int | None) -> None:
        """Have `stamp_ms` go on from this time."""
        self._offset_ms = None if wall_ms is None else wall_ms - self._now_ms()

    # --- asking ---

    def tick(self) -> None:
        """Ask the peers that are due."""
        now, greetings = self._now_ms(), self._contacts.greetings
        self._answers = {peer: each for peer, each in self._answers.items() if now - each.heard_ms < KEPT_S * 1000}
        self._asked_ms = {peer: at for peer, at in self._asked_ms.items() if peer in greetings}
        for peer in greetings:
            pause_ms = 1000 * (ASK_S if peer in self._answers else ASK_SOON_S)
            if now - self._asked_ms.get(peer, now - pause_ms) >= pause_ms:
                self._asked_ms[peer] = now
                self.send(peer, frames.CLOCK, frames.encode_clock(self._first_number + now - self._started_ms, 0))

    def question_received(self, peer: NodeId, payload: bytes) -> None:
        """A peer asks for the time."""
        number, _ = frames.decode_clock(payload)
        self.send(peer, frames.CLOCK_REPLY, frames.encode_clock(number, max(0, self.machine_ms())))

    def answer_received(self, peer: NodeId, payload: bytes) -> None:
        """A peer tells its time."""
        number, wall_ms = frames.decode_clock(payload)
        asked_ms, now = number - self._first_number + self._started_ms, self._now_ms()
        if self._started_ms <= asked_ms <= now:
            self._answers[peer] = _Answer(wall_ms, asked_ms, now)
            self._judge_own()
            self.on_round_trip(peer, (now - asked_ms) / 1000)

    def _judge_own(self) -> None:
        """Tell the operator if a majority contradicts this machine's clock."""
        attested, own = self.attested(), self.machine_ms()
        off_ms = own - min(max(own, attested.earliest_ms), attested.latest_ms)
        if attested.by_all and self._is_wrong != (abs(off_ms) > AGREE_MS):
            self._is_wrong = not self._is_wrong
            if self._is_wrong:
                self._logger.warning("the clock of this machine differs from the majority's", ahead_s=off_ms / 1000)
