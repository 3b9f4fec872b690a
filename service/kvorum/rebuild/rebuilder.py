"""Runs the rebuilds of one node, and passes an operator's request on to the node that is meant."""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial
from math import inf
from operator import attrgetter
from typing import TYPE_CHECKING, Final, Protocol

from kvorum.consensus.base.applier import head_start
from kvorum.consensus.upkeep.replacement import ReplacementError
from kvorum.core.algorithms import ALGORITHMS
from kvorum.core.errors import ErrorCode, KvorumError, Refusal, RemoteError
from kvorum.observe.metrics import Metric, gauge
from kvorum.rebuild import rules
from kvorum.rebuild.report import BEGIN_REQUEST, REPORT_REQUEST, TRUSTING_REQUEST, Phase, Report

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Collection, Iterable, Sequence

    from kvorum.cluster.cluster import Cluster
    from kvorum.cluster.copies import Groups
    from kvorum.consensus.base.settings import Dependencies
    from kvorum.consensus.consensus import Consensus
    from kvorum.core.damage import Finding
    from kvorum.core.ids import NodeId

ANSWER_S: Final = 5.0
"""How long a peer may take for its report."""

POLL_S: Final = 0.05

RETRY_S: Final = 2.0
RETRY_S_MAX: Final = 600.0
"""A node that rebuilds by itself pauses after an attempt in vain, each time twice as long."""

NEEDED_S: Final = 15.0
"""How long a call of `Rebuilder.hurry` counts."""


class Site(Protocol):
    """What a rebuild needs of a node beside its consensus."""

    last_rebuild_ms: int
    """When the store was last rebuilt, by whichever process; 0 if never."""

    def findings(self) -> Sequence[Finding]:
        """The node's damage."""
        ...

    def next_store_may_take_bytes(self) -> float:
        """By how much the node's files may grow before the node refuses a write."""
        ...

    async def check_log(self, on_step: Callable[[], None]) -> None:
        """Read the log from the disk. Raises DamagedDataError for a flaw."""
        ...

    async def record_rebuild(self, time_ms: int) -> None:
        """Set `last_rebuild_ms` durably, or raise StorageFailedError."""
        ...

    def announce(self, reason: str, text: str, /) -> None:
        """Tell the operator, as by a Kubernetes Event."""
        ...


class Rebuilder:
    """At most one attempt runs at a time. An attempt that is refused or fails leaves the node's data as they were."""

    def __init__(
        self, consensus: Consensus, cluster: Cluster, dependencies: Dependencies, site: Site, *, is_automatic: bool
    ) -> None:
        self._consensus, self._standing = consensus, consensus.standing
        self._membership = cluster.membership
        self._links, self._wall_ms, self._logger = dependencies.links, dependencies.wall_ms, dependencies.logger
        self._site, self._is_automatic = site, is_automatic
        self._task: asyncio.Task[None] | None = None
        self._phase: str = Phase.NONE
        self._reason = ""
        self._trusted: NodeId | None = None
        """The node that led when an operator said to trust the leader. No later leader inherits that."""
        self._received_before = 0
        self._checks_total = 0
        self._totals = {Phase.DONE: 0, Phase.FAILED: 0}
        self._retry_s, self._retry_at = RETRY_S, -inf
        self._needed_until = -inf
        for request in (BEGIN_REQUEST, TRUSTING_REQUEST, REPORT_REQUEST):
            cluster.peers.streams[request] = partial(self._serve, request)
        if is_automatic:
            consensus.after_tick.append(self._begin_if_due)

    # --- requests ---

    async def ask(self, node_id: NodeId, *, begin: bool, trust_leader: bool = False) -> Report | Refusal:
        """The report of any member. With ``begin``, that member first begins a rebuild."""
        beginning = TRUSTING_REQUEST if trust_leader else BEGIN_REQUEST
        request = beginning if begin else REPORT_REQUEST
        if self._standing.members.member(node_id) is None:
            return Refusal(ErrorCode.INVALID_ARGUMENT, f"node {node_id} is no member of this cluster")
        if node_id == self._standing.node_id:
            return self._answer(request)
        assert self._links is not None
        try:
            async with asyncio.timeout(ANSWER_S), contextlib.aclosing(self._links.fetch(node_id, request)) as answer:
                return Report.decode(await anext(answer, b""))
        except (RemoteError, TimeoutError) as error:
            cause = str(error) or "it is silent"
            return Refusal(ErrorCode.UNAVAILABLE, f"node {node_id} does not answer ({cause})")

    async def _serve(self, request: bytes, _argument: bytes) -> AsyncIterator[bytes]:
        yield self._answer(request).encode()

    def _answer(self, request: bytes) -> Report:
        if request != REPORT_REQUEST:
            self._begin(by_itself=False, trust_leader=request == TRUSTING_REQUEST)
        return self.report()

    def report(self) -> Report:
        """This node now."""
        consensus, standing = self._consensus, self._standing
        files, is_done = consensus.upkeep.files(), self._phase == Phase.DONE
        return Report(
            node_id=standing.node_id,
            phase=self._phase,
            reason=self._reason,
            received_bytes=consensus.snapshots.received_bytes_total - self._received_before,
            progress=standing.applied_index if is_done else self._checks_total + consensus.replacement.steps_total,
            is_ready=all(passes for _, passes in consensus.status.readiness()),
            is_damaged=standing.is_damaged,
            store_bytes=files.bytes + files.unflushed_bytes,
            applied_index=standing.applied_index,
            quorum=standing.members.quorum,
            knows_dispute=bool(self._membership.differences().disputes),
            receivers=consensus.snapshots.busy_receivers,
        )

    def hurry(self) -> None:
        """The cluster is about to depend on this node. That ends the pause between two attempts, and the day's wait."""
        now = self._consensus.clock()
        if now > self._needed_until:
            self._retry_s, self._retry_at = RETRY_S, -inf
        self._needed_until = now + NEEDED_S

    async def stop(self) -> None:
        """Give up an attempt, unless its switch has begun; that is waited for."""
        if self._task is not None:
            if self._consensus.replacement.may_be_cancelled:
                self._task.cancel()
            await asyncio.wait([self._task])

    # --- an attempt ---

    def _begin_if_due(self, now: float) -> None:
        standing = self._standing
        is_due = standing.is_damaged and standing.leader is not None and now >= self._retry_at
        if is_due and rules.calls_for_rebuild(self._site.findings()):
            self._begin(by_itself=True)

    def _begin(self, *, by_itself: bool, trust_leader: bool = False) -> None:
        if self._phase not in Phase.RUNNING and not self._standing.stops_soon:
            self._phase, self._reason = Phase.CHECKING, ""
            self._trusted = self._standing.leader if trust_leader else None
            self._standing.rebuilds = True
            self._received_before = self._consensus.snapshots.received_bytes_total
            self._task = self._consensus.create_task(self._attempt(by_itself=by_itself))

    async def _attempt(self, *, by_itself: bool) -> None:
        replacement, findings = self._consensus.replacement, self._site.findings()
        cause = findings[0].cause if findings else "an operator has asked for it"
        try:
            self._must_be_able(by_itself=by_itself)
            source = await self._choose_source()
            await self._confirm(source, by_itself=by_itself)
            await self._check_log()
            await self._make_leader(source)
            self._phase = Phase.COPYING
            self._logger.warning("this node rebuilds its store", source=source, cause=cause)
            await replacement.replace(source, self._must_go_on, lambda: self._site.record_rebuild(self._wall_ms()))
        except Exception as error:
            is_expected = self._standing.damage.report_if_damage(error) or isinstance(error, KvorumError)
            if replacement.is_switching or not is_expected:
                raise
            self._note_failure(str(error), by_itself=by_itself)
        else:
            self._phase, self._retry_s, self._retry_at = Phase.DONE, RETRY_S, -inf
            self._totals[Phase.DONE] += 1
            self._logger.warning("this node has rebuilt its store", source=source, cause=cause)
            self._site.announce("NodeRebuilt", f"has rebuilt its store from node {source}. The cause: {cause}")
        finally:
            self._standing.rebuilds = False

    def _note_failure(self, reason: str, *, by_itself: bool) -> None:
        has_begun = self._phase == Phase.COPYING
        self._phase, self._reason = Phase.FAILED if has_begun else Phase.REFUSED, reason
        self._totals[Phase.FAILED] += has_begun
        self._logger.warning("this node keeps its old store", reason=reason)
        if has_begun or by_itself:
            self._site.announce("RebuildFailed" if has_begun else "RebuildWaits", f"keeps its old store: {reason}")
        # Two nodes that have refused for each other's sake must not meet again.
        self._retry_at = self._consensus.clock() + self._retry_s * (1 + head_start(self._standing.node_id))
        self._retry_s = min(RETRY_S_MAX, 2 * self._retry_s)

    def _must_be_able(self, *, by_itself: bool) -> None:
        algorithm = self._consensus.settings.algorithm
        if not ALGORITHMS[algorithm].takes_changes:
            _refuse(f"[consensus] algorithm = {algorithm} cannot rebuild a node; restore a backup as a new cluster")
        if self._standing.is_sole_voter:
            _refuse(rules.ONLY_VOTER)
        if self._trusted == self._standing.node_id:
            _refuse(rules.TRUSTED)
        can_wait = by_itself and self._consensus.clock() > self._needed_until
        if can_wait and rules.is_too_soon(self._site.last_rebuild_ms, self._wall_ms()):
            _refuse(rules.TOO_SOON)
        _refuse(rules.flaw_of_files(self._site.findings()))

    def _must_go_on(self) -> None:
        if self._standing.removed:
            _refuse("the cluster has removed the node")
        if self._site.next_store_may_take_bytes() <= 0:  # a full disk would cost the node's vote
            _refuse(f"the volume has no room for the rest of the new store. Enlarge it, or {rules.REPLACE_VOLUME}")
        _refuse(rules.flaw_of_files(self._site.findings()))

    async def _choose_source(self) -> NodeId:
        """The leader; on the leader, the voter that has applied most, which is to take over."""
        consensus, standing = self._consensus, self._standing
        await self._until(lambda: standing.leader is not None)
        answers = {peer: await self.ask(peer, begin=False) for peer in sorted(consensus.contacts.greetings)}
        reports = [each for each in answers.values() if isinstance(each, Report)]
        _refuse(rules.flaw_of_turn(reports, standing.node_id))
        await self._until(lambda: standing.leader is not None)  # a damaged leader may have handed over meanwhile
        candidates = standing.members.voters if standing.is_leader else (standing.leader,)
        flaws = {peer: self._flaw_of(answer) for peer, answer in answers.items() if peer in candidates}
        for report in sorted(reports, key=attrgetter("applied_index"), reverse=True):
            if flaws.get(report.node_id, "it is no candidate") is None:
                return report.node_id
        raise ReplacementError(next(iter(flaws.values()), rules.NO_HEALTHY_LEADER))

    def _flaw_of(self, source: Report | Refusal) -> str | None:
        if isinstance(source, Refusal):
            return source.text if source.code == ErrorCode.UNSUPPORTED else rules.NO_HEALTHY_LEADER
        return rules.flaw_of_source(source, self._site.next_store_may_take_bytes())

    async def _confirm(self, source: NodeId, *, by_itself: bool) -> None:
        """Safety: two wrong copies would outvote the right one. An operator need not wait for a voter that is down."""
        if source != self._trusted:
            if self._membership.differences().disputes:
                _refuse(rules.UNDECIDED)
            groups = await self.compare(self._standing.members.voters, {source})
            members, damaged = self._standing.members, self._consensus.health.damaged()
            awaited = {source, *set(members.voters) - damaged - {self._standing.node_id}} if by_itself else ()
            _refuse(rules.flaw_of_comparison(groups, source, awaited, members.quorum))

    async def compare(self, voters: Collection[NodeId], kept: Collection[NodeId]) -> Groups:
        """Wait for `integrity.comparison.Comparison.groups`."""
        while (groups := self._membership.compared(voters, kept)) is None:
            self._checks_total += 1
            await asyncio.sleep(POLL_S)
        return groups

    async def _check_log(self) -> None:
        """A damaged node does not scan, so its findings may lack damage in the log."""

        def count() -> None:
            self._checks_total += 1

        try:
            await self._site.check_log(count)
        except KvorumError as error:
            self._standing.damage.report_if_damage(error)
            _refuse(rules.flaw_of_files(self._site.findings()) or str(error))

    async def _make_leader(self, source: NodeId) -> None:
        standing = self._standing
        await self._membership.handover.hand_over(source, why="manual")
        await self._until(lambda: standing.leader not in (None, standing.node_id))
        if standing.leader in (None, standing.node_id):
            _refuse(rules.NO_HEALTHY_LEADER)

    async def _until(self, condition: Callable[[], bool]) -> None:
        """Wait as long as a client's request waits for a leader."""
        clock = self._consensus.clock
        end = clock() + self._consensus.settings.leader_wait_s
        while not condition() and clock() < end:  # noqa: ASYNC110 - rare
            await asyncio.sleep(POLL_S)

    # --- for operators ---

    def status(self) -> dict[str, object]:
        """For the status page; empty if this node has never tried a rebuild, and holds none back."""
        last_ms, reason = self._site.last_rebuild_ms, self._reason or self._why_held_back()
        if self._phase == Phase.NONE and not (last_ms or reason):
            return {}
        return {"rebuild": {"phase": self._phase, "reason": reason, "last_done_ms": last_ms or None}}

    def _why_held_back(self) -> str:
        is_due = self._phase not in Phase.RUNNING and rules.calls_for_rebuild(self._site.findings())
        return rules.NOT_AUTOMATIC if is_due and not self._is_automatic else ""

    def metrics(self) -> Iterable[Metric]:
        """A rebuild ends the damage, and must not hide a dying disk."""
        yield gauge("kvorum_node_rebuilding", "1 while this node builds a new store.", self._phase == Phase.COPYING)
        text = "Rebuilds that this process has begun. `result` is `done` or `failed`."
        totals = [({"result": result}, float(total)) for result, total in self._totals.items()]
        yield Metric("kvorum_node_rebuilds_total", "counter", text, list(totals))
        text = "When this node last rebuilt its store, also before a restart. 0 if it never has."
        yield gauge("kvorum_node_last_rebuild_timestamp_seconds", text, self._site.last_rebuild_ms / 1000)


def _refuse(flaw: str | None) -> None:
    if flaw is not None:
        raise ReplacementError(flaw)
