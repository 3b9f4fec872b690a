"""
Changes the members of the cluster: the leader does it, one change at a time (cluster/DESIGN.md#membership).

Changes come from operators, from the StatefulSet, and from what the members report about themselves (`seats`). An
operator may ask any node. The node forwards the request to the leader, and to the next one if leadership changes; if
the change was made in between, that is a success.
"""

from __future__ import annotations

import asyncio
from functools import partial
from itertools import count, product
from math import inf
from typing import TYPE_CHECKING, Any, Final

from kvorum.cluster.changes import Action, Change, Facts, Outcome, plan, voters_flaw
from kvorum.cluster.copies import Copies, Differences
from kvorum.cluster.seats import Peer, Step, next_step
from kvorum.consensus.base import frames
from kvorum.consensus.handover import DONE, FAILED, Handover
from kvorum.consensus.upkeep.versions import Versions
from kvorum.core.cluster import Configuration
from kvorum.core.errors import RemoteError
from kvorum.observe.metrics import Metric

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable

    import structlog

    from kvorum.cluster.copies import Groups
    from kvorum.cluster.peers import Peers
    from kvorum.consensus.consensus import Consensus
    from kvorum.core.ids import Index, NodeId
    from kvorum.core.machine import Machine

REQUESTS_MAX: Final = 64
"""Requests in progress on one node: its own, and on the leader also those of others."""

ASK_AGAIN_S: Final = 1.0
"""A request without an answer is sent again after this long; the leader recognises it by its number."""

CAUGHT_UP_ENTRIES: Final = 250
CAUGHT_UP_S: Final = 0.4
"""A learner becomes a voter once it has lacked at most this many committed entries for this long."""

TICK_S: Final = 0.02


class Membership:
    """The coordinator of membership changes: makes them one at a time on the leader, and forwards them elsewhere."""

    def __init__(
        self,
        consensus: Consensus,
        peers: Peers,
        first_number: int,
        logger: structlog.typing.FilteringBoundLogger,
    ) -> None:
        self._consensus = consensus
        self._standing = consensus.standing
        self._peers = peers
        self._logger = logger
        self.versions = Versions(
            consensus.standing,
            consensus.contacts,
            consensus.manager.propose_entry,
            logger,
            own_max=consensus.settings.cluster_version_max,
        )
        self.handover = Handover(consensus, logger)
        self.differences: Callable[[], Differences] = Differences
        """Asks the scan, if this node has one."""
        self.compared: Callable[[Collection[NodeId], Collection[NodeId]], Groups | None] = lambda *_: ()
        """Has some voters read their data now: `integrity.comparison.Comparison.groups`."""
        self.unread: set[NodeId] = set()
        """The voters for which that comparison still waits."""
        self._held_back: str | None = None
        """Why this leader has last held back a change of its own."""
        self._numbers = count(first_number)
        self._answers: dict[int, asyncio.Future[Outcome | None]] = {}
        self._served: set[tuple[NodeId, int]] = set()
        self._changing = False
        self._caught_up_since: dict[NodeId, float] = {}
        peers.handlers = {frames.ADMIN: self._request_received, frames.ADMIN_REPLY: self._answer_received}
        self._changes: dict[tuple[str, str], int] = dict.fromkeys(
            product([action for action in Action if action != Action.TRANSFER], (DONE, FAILED)), 0
        )

    @property
    def waits_for(self) -> str:
        """For the status; empty unless a comparison is under way."""
        nodes = ", ".join(f"node {voter}" for voter in sorted(self.unread))
        return nodes and f"a comparison of the data before a snapshot, rebuild or scale-down: the hash from {nodes}"

    def copies(self, answering: frozenset[NodeId]) -> Copies:
        """What this node knows of the members' data."""
        return Copies.of(answering, self._consensus.health.damaged(), self.differences())

    def _confirmed_copies(self, reachable: frozenset[NodeId], since: float = -inf) -> Copies:
        """Only a member that has just said so counts as sound. The first call asks the members."""
        return self.copies(reachable & self._consensus.health.ask_for_damage(since))

    # --- asking, on any node ---

    async def change(self, change: Change, timeout_s: float = 10.0) -> Outcome:
        """Make one change, or say why not; ends soon after the timeout at the latest."""
        standing = self._standing
        consensus, number, again = self._consensus, next(self._numbers), False
        led_before = standing.leader
        if len(self._answers) >= REQUESTS_MAX:
            text = f"{REQUESTS_MAX} membership requests are under way on this node; retry later"
            return Outcome(ok=False, text=text)
        self._answers[number] = asyncio.get_running_loop().create_future()
        deadline = consensus.clock() + timeout_s
        try:
            while consensus.clock() < deadline and not (standing.stopping or standing.removed):
                leader = standing.leader
                led_before = leader if led_before is None else led_before
                if change == Change(Action.TRANSFER) and leader not in {None, led_before}:
                    # Asked to move leadership to anybody: done as soon as another node leads.
                    return Outcome(ok=True, text=f"node {leader} leads", configuration=standing.members)
                if leader == standing.node_id:
                    outcome = await self._make(change, deadline, again=again)
                elif leader is not None:
                    outcome = await self._ask(leader, number, change, deadline, again=again)
                else:
                    await asyncio.sleep(TICK_S)
                    continue
                if outcome is not None:
                    return outcome
                again = True
                await asyncio.sleep(TICK_S)
        finally:
            del self._answers[number]
        if standing.removed and change.action == Action.REMOVE and change.node_id == standing.node_id:
            return Outcome(ok=True, text=f"node {change.node_id} is removed")
        gone = standing.stopping or standing.removed
        text = "this node goes away; ask another one" if gone else "no leader made the change in time"
        if again:
            text += "; it may still take effect: look at the members before asking again"
        return Outcome(ok=False, text=text)

    async def _ask(
        self, leader: NodeId, number: int, change: Change, deadline: float, *, again: bool
    ) -> Outcome | None:
        """Ask the leader to make it; None means that leadership changed: ask the next leader."""
        standing = self._standing
        consensus, term = self._consensus, standing.term
        answer = self._answers[number] = asyncio.get_running_loop().create_future()
        sent_at = float("-inf")
        # Wait a little beyond the deadline: the leader answers at the deadline, and knows more.
        while not answer.done() and consensus.clock() < deadline + ASK_AGAIN_S and not standing.removed:
            now = consensus.clock()
            if (standing.leader, standing.term) != (leader, term):
                return None
            if now - sent_at >= ASK_AGAIN_S and now < deadline:
                sent_at = now
                content = {**change.as_json(), "again": again, "timeout_ms": int((deadline - now) * 1000)}
                consensus.manager.send(leader, frames.ADMIN, frames.encode_admin(number, content))
            await asyncio.sleep(TICK_S)
        return answer.result() if answer.done() else None

    def _answer_received(self, _: NodeId, payload: bytes) -> None:
        number, content = frames.decode_admin(payload)
        answer = self._answers.get(number)
        if answer is None or answer.done():
            return
        if content.get("retry") is True:
            answer.set_result(None)
            return
        spelt = content.get("configuration")
        try:
            configuration = Configuration.decode(bytes.fromhex(spelt)) if isinstance(spelt, str) else None
        except ValueError as error:
            msg = f"the leader's answer about the membership does not parse: {error}"
            raise RemoteError(msg) from error
        answer.set_result(Outcome(content.get("ok") is True, str(content.get("text")), configuration))

    # --- answering, on the leader ---

    def _request_received(self, origin: NodeId, payload: bytes) -> None:
        number, content = frames.decode_admin(payload)
        timeout_ms = content.get("timeout_ms")
        try:
            change = Change.of_json(content)
            if type(timeout_ms) is not int or not 0 <= timeout_ms <= 3_600_000:
                msg = "it names no time up to an hour"
                raise ValueError(msg)
        except ValueError as error:
            self._answer(origin, number, Outcome(ok=False, text=f"the leader cannot read this: {error}"))
            return
        if (origin, number) in self._served:
            return
        if len(self._served) >= REQUESTS_MAX:
            text = f"{REQUESTS_MAX} membership requests wait on the leader; retry later"
            self._answer(origin, number, Outcome(ok=False, text=text))
            return
        self._served.add((origin, number))
        deadline = self._consensus.clock() + timeout_ms / 1000
        self._consensus.create_task(self._serve(origin, number, change, deadline, again=content.get("again") is True))

    async def _serve(self, origin: NodeId, number: int, change: Change, deadline: float, *, again: bool) -> None:
        try:
            self._answer(origin, number, await self._make(change, deadline, again=again))
        finally:
            self._served.discard((origin, number))

    def _answer(self, origin: NodeId, number: int, outcome: Outcome | None) -> None:
        content: dict[str, Any] = {"retry": True}
        if outcome is not None:
            content = {"ok": outcome.ok, "text": outcome.text}
            if outcome.configuration is not None:
                content["configuration"] = outcome.configuration.encode().hex()
        self._consensus.manager.send(origin, frames.ADMIN_REPLY, frames.encode_admin(number, content))

    async def _make(self, change: Change, deadline: float, *, again: bool) -> Outcome | None:
        """Make a change as the leader, after those before it; None means that another node leads."""
        consensus = self._consensus
        while self._changing:
            if consensus.clock() >= deadline:
                return Outcome(ok=False, text="another change was under way all the time; retry")
            await asyncio.sleep(TICK_S)
        self._changing = True
        try:
            if change.action == Action.TRANSFER:
                moved = await self.handover.request(change.node_id)
                outcome = None if moved is None else Outcome(*moved, self._standing.members)
            else:
                if self._removes_this_node(change):
                    await self.handover.hand_over(why="removal")
                outcome = await self._propose(change, deadline, again=again)
        finally:
            self._changing = False
        if outcome is not None:
            if change.action != Action.TRANSFER:
                self._changes[change.action, DONE if outcome.ok else FAILED] += 1
            self._logger.info("membership request", action=change.action, ok=outcome.ok, text=outcome.text)
        return outcome

    def _removes_this_node(self, change: Change) -> bool:
        """False if this leader will refuse for the sake of its copy: a damaged heir would only hand back."""
        standing, consensus = self._standing, self._consensus
        if change.action != Action.REMOVE or change.node_id != standing.node_id:
            return False
        voters, copies = set(standing.members.voters), self.copies(consensus.contacts.reachable(consensus.clock()))
        return change.force or copies.flaw(voters, voters - {standing.node_id}) is None

    async def _propose(self, change: Change, deadline: float, *, again: bool) -> Outcome | None:
        """Wait until the change can be made, append it, and wait until it is applied here."""
        consensus, standing = self._consensus, self._standing
        asked_at, replaces = consensus.clock(), change.action == Action.REPLACE
        if replaces:  # until a node that was just stopped counts as down; live nodes are heard within this time
            await asyncio.sleep(consensus.settings.timings.election_timeout_s)
        while standing.is_leader and (machine := standing.machine) is not None:
            now = consensus.clock()
            refused = machine.change_refused()
            if refused is None:
                reachable = consensus.contacts.reachable(now, now - asked_at if replaces else None)
                copies = self.copies(reachable)
                facts = Facts(standing.node_id, machine.last_index, machine.matches(), reachable, copies)
                found = plan(machine.configuration, change, facts, again=again)
                if found.following is None:
                    return Outcome(found.ok, found.text, machine.configuration)
                if not change.force and found.following.voters != machine.configuration.voters:
                    # Count only nodes heard since the request: others may have died. Live nodes are heard within a
                    # heartbeat.
                    heard = consensus.contacts.reachable(now, now - asked_at)
                    copies = self._confirmed_copies(heard, asked_at)
                    refused = voters_flaw(machine.configuration, found.following, heard, copies)
                if refused is None:
                    index = machine.last_index + 1
                    consensus.manager.propose_configuration(found.following)
                    return await self._applied(index, found.text, deadline)
            if now >= deadline:
                return Outcome(ok=False, text=refused, configuration=machine.configuration)
            await asyncio.sleep(TICK_S)
        return None

    async def _applied(self, index: Index, text: str, deadline: float) -> Outcome | None:
        consensus, standing = self._consensus, self._standing
        machine = standing.machine
        assert machine is not None
        term = machine.term
        while machine.term == term or standing.applied_index >= index:
            if standing.applied_index >= index:
                done = machine.term_at(index) in (term, -1)
                return Outcome(ok=True, text=text, configuration=machine.configuration) if done else None
            if consensus.clock() >= deadline:
                text = f"proposed at index {index} and not committed in time; it may still take effect"
                return Outcome(ok=False, text=text, configuration=machine.configuration)
            await asyncio.sleep(TICK_S)
        return None

    # --- what the leader does by itself ---

    def tick(self, now: float) -> None:
        """Called a few times a second: make one change if one is due."""
        consensus, standing = self._consensus, self._standing
        machine = standing.machine
        if self._changing or not standing.may_serve or machine is None or machine.transferring_to is not None:
            return
        # The next member must be able to apply that version.
        if self.versions.rise() or machine.change_refused() is not None:
            return
        # Nobody waits for this change, so be strict: only members heard just now count.
        reachable = consensus.contacts.reachable(now, consensus.settings.timings.election_timeout_s)
        keeps_sound_copy = partial(self._keeps_sound_copy, reachable)
        step = next_step(machine.configuration, standing.node_id, self._seen(machine, now), reachable, keeps_sound_copy)
        if step is not None:
            self._changes[step.action, DONE] += 1
            self._logger.info("membership changes", action=step.action, node=step.node_id, reason=step.why)
            consensus.manager.propose_configuration(step.following)

    def _keeps_sound_copy(self, reachable: frozenset[NodeId], step: Step) -> bool:
        voters, remaining = self._standing.members.voters, step.following.voters
        before, self._held_back = self._held_back, self.copies(reachable).flaw(voters, remaining)
        if self._held_back not in (None, before):
            text = "a member keeps its seat for the sake of its data"
            self._logger.warning(text, node=step.node_id, action=step.action, reason=self._held_back)
        return self._confirmed_copies(reachable).flaw(voters, remaining) is None

    def _seen(self, machine: Machine, now: float) -> dict[NodeId, Peer]:
        """What the nodes at the members' endpoints report about themselves."""
        contacts, matches, since = self._consensus.contacts, machine.matches(), self._caught_up_since
        # Even if the log is short, a learner must hold a part of it before it counts as caught up.
        self._caught_up_since = {
            member.node_id: since.get(member.node_id, now)
            for member in machine.configuration.members
            if not member.voter and (match := matches.get(member.node_id, 0))
            if match + CAUGHT_UP_ENTRIES >= machine.commit_index
        }
        heard = contacts.reachable(now)
        return {
            node_id: Peer(
                greeting.incarnation,
                holds_nothing=not report.has_data,
                leaving=report.leaving,
                doubted=report.doubted or node_id in self._peers.promises.doubted,
                caught_up=now - self._caught_up_since.get(node_id, now) >= CAUGHT_UP_S,
                predecessor_silent=node_id not in heard,
            )
            for node_id, (greeting, report) in contacts.linked().items()
            if greeting.applies >= self._standing.cluster_version
        }

    def metrics(self) -> Iterable[Metric]:
        """The source of this room's metrics (docs/operations/metrics.md)."""
        yield self.handover.metric()
        changes = [({"op": op, "result": result}, float(n)) for (op, result), n in self._changes.items()]
        text = (
            "Membership changes by this leader, requested or automatic. `op` is `add`, `promote`, `remove` or"
            " `replace`. `result` is `done` or `failed` (refused, or not committed in time)."
        )
        yield Metric("kvorum_raft_membership_changes_total", "counter", text, list(changes))
