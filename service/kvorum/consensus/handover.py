"""Moves leadership to another voter: before this node stops, and when an operator asks for it."""

from __future__ import annotations

import asyncio
from itertools import product
from typing import TYPE_CHECKING, Final

from kvorum.core.machine import TransferAsked
from kvorum.observe.metrics import Metric

if TYPE_CHECKING:
    import structlog

    from kvorum.consensus.consensus import Consensus
    from kvorum.core.ids import NodeId
    from kvorum.core.machine import Machine

LOOK_S: Final = 0.02

DONE: Final = "done"
FAILED: Final = "failed"


class Handover:
    """The transfer of leadership to another voter, before this node stops or when an operator asks."""

    def __init__(self, consensus: Consensus, logger: structlog.typing.FilteringBoundLogger) -> None:
        self._consensus = consensus
        self._standing = consensus.standing
        self._logger = logger
        self._total = dict.fromkeys(product(("manual", "removal", "shutdown"), (DONE, FAILED)), 0)

    async def hand_over(self, heir: NodeId | None = None, *, why: str = "shutdown") -> None:
        """
        Move leadership to another voter; returns at once if there is none.

        ``heir`` becomes leader if it can, else the healthy voter that has most of the log. Takes at most two election
        timeouts. Writes that arrive meanwhile wait for the next leader.
        """
        consensus, standing = self._consensus, self._standing
        machine = standing.machine
        if machine is None or not standing.may_serve or self._flaw(machine, None) is not None:
            return
        chosen = self._choose(machine, heir)
        if chosen is not None or not consensus.health.rebuilding():  # leadership would end a peer's rebuild
            await self._transfer(machine, chosen, why)

    async def _transfer(self, machine: Machine, chosen: NodeId | None, why: str) -> None:
        consensus, standing = self._consensus, self._standing
        end = consensus.clock() + 2 * consensus.settings.timings.election_timeout_s
        consensus.manager.feed(TransferAsked(chosen))
        # If the transfer fails, this node goes on leading; if it succeeds, there is no known leader for a moment.
        while consensus.clock() < end and (machine.leader is None or machine.transferring_to is not None):  # noqa: ASYNC110 - a poll per tick, and rare
            await asyncio.sleep(LOOK_S)
        taken = machine.leader not in {None, standing.node_id}
        self._total[why, DONE if taken else FAILED] += 1
        self._logger.info("leadership handed over" if taken else "no voter has taken over", leader=machine.leader)

    def _choose(self, machine: Machine, heir: NodeId | None) -> NodeId | None:
        if heir is None or self._flaw(machine, heir) or self._sickness(heir):
            return self._consensus.health.heir()
        return heir

    async def request(self, target: NodeId | None) -> tuple[bool, str] | None:
        """Move leadership on an operator's request: whether that is so now, and a sentence; None if another leads."""
        standing = self._standing
        machine = standing.machine
        if machine is None or not standing.may_serve:
            return None
        text, ok = self._flaw(machine, target) or self._sickness(target), target == standing.node_id
        if text is None:
            await self.hand_over(target, why="manual")
            ok = machine.leader not in {None, standing.node_id} and target in (None, machine.leader)
            text = "nobody leads yet; look again" if machine.leader is None else f"node {machine.leader} leads"
        elif not ok:
            self._total["manual", FAILED] += 1
        return ok, text

    def _sickness(self, target: NodeId | None) -> str | None:
        told = None if target is None else self._consensus.contacts.told(target, self._consensus.clock())
        if told is None or not told.aside:
            return None
        return f"node {target} is sick ({told.sickness}) and would hand leadership back; choose another voter"

    def _flaw(self, machine: Machine, target: NodeId | None) -> str | None:
        configuration, own = machine.configuration, self._standing.node_id
        if target == own:
            return f"node {own} leads already"
        if target is not None and configuration.member(target) is None:
            return f"node {target} is no member of this cluster"
        if target is not None and target not in configuration.voters:
            return f"node {target} is a learner and cannot lead; it becomes a voter once it has caught up"
        if not [voter for voter in configuration.voters if voter != own]:
            return "there is no other voter to lead"
        return None

    def metric(self) -> Metric:
        """How often, by reason and result (docs/operations/metrics.md)."""
        rows = [({"reason": why, "result": result}, float(n)) for (why, result), n in self._total.items()]
        rows += [({"reason": "sick", "result": result}, n) for result, n in self._consensus.health.transfers.items()]
        text = (
            "Transfers of leadership away from this node. `reason` is `manual`, `removal` (the leader removes"
            " itself), `shutdown` or `sick`. `result` is `done` or `failed`."
        )
        return Metric("kvorum_raft_leader_transfers_total", "counter", text, list(rows))
