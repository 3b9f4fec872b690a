"""The core's record of one address, and the verdicts that need no other. Pure: pools and dials report, ask and obey."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from kvorum_client._base import times

if TYPE_CHECKING:
    from random import Random

REDIALS_MAX: Final = 3
"""Dials that may be under way beside the first ones. The node may only be busy."""
GROWTH_PACE: Final = 20
"""After a TLS handshake, a pool does not grow for so many times as long: slow handshakes mean a busy node."""
TURNS: Final = 8
"""Turns of the event loop that a dial or a question may need."""


class Lateness:
    """How late the program's own timers are. A program that lacks processor time must not take the nodes for silent."""

    _delay_s = _noted_at = 0.0

    def note(self, due: float, now: float) -> None:
        """A timer for this time has fired, or is not needed any more."""
        late_s = min(TURNS * (now - due - times.USUAL_LATENESS_S), times.EXCUSE_S)
        self._delay_s, self._noted_at = max(self.delay_s(now), late_s), now

    def delay_s(self, now: float) -> float:
        """How much longer an answer may take for this reason. It fades, and is void if the clock has gone back."""
        return self._delay_s * math.exp2((self._noted_at - now) / times.SUSPECT_S) if now >= self._noted_at else 0.0


@dataclass(slots=True)
class Address:
    """What the client knows of one address."""

    endpoint: str
    given: bool
    """Whether the client was given it; else a node has named it."""
    random: Random
    lateness: Lateness
    has_rivals: bool = False
    """Whether further addresses were given, which may lead to another cluster."""
    only_node: int | None = None
    """The one node to which it can lead; None if it may lead to several."""
    gives_way: bool = False
    """Whether it was discovered only for witnesses. Its connections then use only the node's spare room."""
    shunned_until: float = -math.inf
    """Until then a discovered address gets no connection, although its node may be fit."""
    shuns: int = 0

    # What questions have shown.
    node_id: int | None = None
    """The node that answered here last."""
    doubted: bool = False
    """Whether a call was refused or lost since the last status."""
    has_spare_room: bool = False
    """As the latest status says."""
    adds_no_login: bool = False
    """Whether the latest greeting has reached its node without credentials."""
    asking: bool = False
    answers: bool = False
    """Whether the latest question that has ended was answered."""
    asked_at: float = -math.inf
    ended_at: float = -math.inf
    took_s: float = math.inf
    """How long the latest answer took."""
    heard_at: float = -math.inf
    unheard_since: float = math.inf
    """When the first question was asked after which nothing has come."""

    # What calls have shown.
    failures: int = 0
    """Of dials and calls, since the last answer."""
    rest_until: float = 0.0
    answered_at: float = -math.inf
    """When a call or a greeting was answered last."""
    replies: int = 0
    """To the program's calls, since the core last counted them."""
    has_served: bool = False
    """Whether a call that needs a right has succeeded here."""
    latency_s: float = 0.0
    """Of the latest reads; 0 before the first, so that it is tried."""
    dismissed_at: float = -math.inf
    """When it last failed as a witness."""

    # What dials have shown.
    unreachable: bool = False
    refusal: str | None = None
    """The error of the latest dial, if the node has refused the client's certificate."""
    is_crowded: bool = False
    """Whether a dial has met the node's limit of connections. A reply ends that, as does another failure."""
    rush_until: float = -math.inf
    """A node that ends drops all its clients, and they all dial at once. Until then, slow handshakes are expected."""
    handshake_s: float = 0.0
    paced_until: float = 0.0
    """Until then the node counts as busy, and its latest handshake as typical."""
    growth_failures: int = 0
    grow_after: float = 0.0
    dials_left_at: float = -math.inf
    """The dials that began before this time are given up."""

    # --- facts ------------------------------------------------------------------------------------------------------

    def answered(self, asked_at: float, now: float, *, read: bool) -> None:
        """A reply came to a call of that time, in any thread. A write tells of the other nodes' latency."""
        self.failures = 0
        self.rest_until = 0.0
        self.answered_at = now
        self.is_crowded = False
        self.replies += 1
        if read:
            self.latency_s += (now - asked_at - self.latency_s) / times.LATENCY_CALLS

    def failed(self, now: float) -> bool:
        """A dial has failed, or the last connection for calls has; whether a rest begins. Many calls fail as one."""
        if is_news := now >= self.rest_until:
            self.failures += 1
            rest = times.GIVEN_REST if self.given else times.SPARE_REST
            self.rest_until = now + rest.pause(self.failures, self.random)
        return is_news

    def dial_failed(self, now: float, *, timed_out: bool, refusal: str | None, is_crowded: bool = False) -> None:
        """A timeout says little, because a call's last attempt may have had next to no time."""
        self.unreachable = True
        self.failed(now)
        if not timed_out:
            self.refusal, self.rush_until = refusal, -math.inf
            self.is_crowded = is_crowded
        if is_crowded and self.gives_way:
            self.shun(now)

    def shun(self, now: float) -> None:
        """The client is better off at its other addresses. Many refusals count as one."""
        if now >= self.shunned_until:
            self.shuns += 1
            self.shunned_until = now + times.SHUN.pause(self.shuns, self.random)

    def needed(self, now: float) -> None:
        """Calls need this address, so a lack of spare room no longer counts."""
        if self.gives_way and (now < self.shunned_until or self.failures):
            self._explore_again()
        self.gives_way = False

    def end_shun(self, now: float) -> None:
        """A call has no other way."""
        if now < self.shunned_until:
            self._explore_again()

    def _explore_again(self) -> None:
        self.shunned_until = self.asked_at = -math.inf
        self.node_id, self.failures, self.rest_until = None, 0, 0.0

    def dialled(self, *, serves_calls: bool) -> None:
        """A dial has succeeded. A rush is over once there is a connection for calls."""
        self.unreachable, self.refusal = False, None
        if serves_calls:
            self.rush_until, self.growth_failures = -math.inf, 0

    def shook_hands(self, took_s: float, now: float) -> None:
        """A TLS handshake has ended."""
        self.handshake_s = min(took_s, times.SLOW_HANDSHAKE_S)
        self.paced_until = now + GROWTH_PACE * self.handshake_s

    def dropped(self, now: float) -> None:
        """A node has ended a connection with TLS. Its clients rush to the others, if the address leads there."""
        if self.only_node is None:
            self.rush_until = now + times.HANDSHAKE_LIMIT_S

    def growth_failed(self, now: float) -> None:
        """The dial for a further connection has failed. A node that is full goes on serving those that it has."""
        self.growth_failures += 1
        self.grow_after = now + times.SPARE_REST.pause(self.growth_failures, self.random)

    # --- verdicts ---------------------------------------------------------------------------------------------------

    @property
    def ask_after(self) -> float:
        """No question goes here before this time."""
        return max(self.rest_until, self.shunned_until)

    def excuse_s(self, now: float) -> float:
        """How much longer an answer may take, because the client's loop is late or a handshake may be needed."""
        return self.lateness.delay_s(now) + 2 * self._next_handshake_s(now)

    def _next_handshake_s(self, now: float) -> float:
        if now < self.rush_until:
            return times.SLOW_HANDSHAKE_S
        return self.handshake_s if now < self.paced_until else 0.0

    def is_wary(self, other_dials: int) -> bool:
        """Whether calls wait for the greeting. If a silent node may be one of several, only the first dial risks it."""
        return self.has_rivals or not self.given or (self.only_node is None and self.failures + other_dials > 0)

    def redials(self, waited_s: float, now: float, *, accepted: bool, reached: bool, under_way: int) -> bool:
        """
        Whether another dial may get further than those that have waited so long each.

        A balancer may have ``accepted`` TCP for a dead node, while a dial that has ``reached`` a node is only slow.
        """
        if under_way >= REDIALS_MAX or (self.only_node is not None and self.answered_at > -math.inf):
            return False
        gap_s = min(max(times.REDIAL_S, 4 * self._next_handshake_s(now)), times.REACHED_REDIAL_S)
        if reached or (accepted and self.only_node is not None):
            gap_s = times.REACHED_REDIAL_S
        return waited_s + 0.001 >= gap_s + self.lateness.delay_s(now)  # rounding must not cost a whole wait

    def is_dial_overdue(self, waited_s: float, now: float) -> bool:
        """Whether the silence of a dial is news. It is not where no answer was expected."""
        return not self.failures and (self.given or self.answered_at > -math.inf) and waited_s > self.excuse_s(now)

    def leave_dials(self, now: float) -> None:
        """Give up the dials under way, once until the node answers again: a slow node must be able to come back."""
        if self.dials_left_at <= self.answered_at:
            self.dials_left_at = now

    def may_grow(self, now: float, *, urgent: bool) -> bool:
        """Whether the pool may open a further connection."""
        return now >= self.grow_after and (urgent or now >= self.paced_until)

    @staticmethod
    def shares_stall(heard_at: float, sent: float) -> bool:
        """Whether a connection is dead, if a call of that time stalled on another. A NAT forgets them together."""
        return heard_at <= sent

    def is_away(self, now: float, attempt_s: float) -> bool:
        """Whether a node that has not answered is not there; else it was only too slow, or is still being asked."""
        return self.unreachable or (self.ended_at > -math.inf and now - self.answered_at > attempt_s)

    def is_unexplored(self) -> bool:
        """Whether it is new, or is a given one that has just failed: it may lead to another cluster now."""
        return self.failures > 0 and self.asked_at < self.heard_at if self.given else self.asked_at == -math.inf
