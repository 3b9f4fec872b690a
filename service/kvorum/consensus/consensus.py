"""
The parts of one node's consensus, made for each other; who hears of time, and in which order, is written here.

Whoever needs a part is handed that part: `manager` takes events, `proposals` takes writes, `reads` takes reads,
`standing` says what this node is to the cluster, `status` what it tells of itself.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final, cast

from kvorum.consensus.base import frames
from kvorum.consensus.base.applier import Applier, head_start
from kvorum.consensus.base.contacts import Contacts
from kvorum.consensus.base.standing import Silence, Standing
from kvorum.consensus.base.status import Status
from kvorum.consensus.driver.entrance import Entrance
from kvorum.consensus.driver.manager import ConsensusManager
from kvorum.consensus.expiry.stale_deadlines import StaleDeadlines
from kvorum.consensus.expiry.timekeeper import Timekeeper
from kvorum.consensus.expiry.wall_clocks import WallClocks
from kvorum.consensus.health import Health
from kvorum.consensus.loop.spare_time import SpareTime
from kvorum.consensus.loop.tasks import create_task
from kvorum.consensus.loop.ticker import TICK_S, Ticker
from kvorum.consensus.requests.proposals import Proposals
from kvorum.consensus.requests.reads import Reads
from kvorum.consensus.requests.renewals import Renewals
from kvorum.consensus.upkeep.compaction import LogCutter
from kvorum.consensus.upkeep.replacement import Replacement
from kvorum.consensus.upkeep.retention import Retention
from kvorum.consensus.upkeep.snapshots import Snapshots
from kvorum.consensus.upkeep.upkeep import Upkeep
from kvorum.core.algorithms import ALGORITHMS
from kvorum.core.codec import TAG
from kvorum.core.errors import RemoteError
from kvorum.core.machine import PeerWaits, Ticked
from kvorum.space.usage import Usage
from kvorum.statemachine.rows.terms import NUMBER_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.consensus.base.settings import ConsensusSettings, Dependencies
    from kvorum.consensus.loop.scheduler import Scheduler
    from kvorum.consensus.upkeep.retention import RetainedState
    from kvorum.core.cluster import Configuration
    from kvorum.core.errors import Refusal
    from kvorum.core.ids import Index, NodeId
    from kvorum.core.ports import EngineFiles
    from kvorum.space.plan import Plan
    from kvorum.statemachine.executor import KvStoreExecutor

EXPIRY_S: Final = 4.5 * TICK_S
"""Deadlines are looked at every fifth tick, 100 ms: inside the slack of contract section 1.3."""

REST_S: Final = 0.1
"""A node that has nothing to do ticks once per heartbeat, but at least so often: waking up is most of its work."""

REST_READS_MAX: Final = 2
"""Reads in one tick that leave a node at rest: one in a closed cluster makes a few a second itself."""

TAKE_OVER_S: Final = 0.04
TAKE_OVER_TICK_S: Final = 0.004
"""Ticks are this short for so long after an election: reads, renewals and the new leader's clock go on with a tick."""

FORGET_S: Final = 1.0
"""How often the log is asked to drop what is past retention."""


class Consensus:
    """The parts of one node's consensus, wired together. `start` once, `stop` once."""

    def __init__(self, settings: ConsensusSettings, dependencies: Dependencies) -> None:
        self.settings = settings
        self.clock = dependencies.clock
        self.nonce = dependencies.randomness.getrandbits(64)
        """Random number of this process."""
        self.create_task = partial(create_task, dependencies.loop)
        """Runs something beside everything else; what it raises ends the process."""
        self._draw = dependencies.randomness.random
        self._log = dependencies.log
        self._note_removed = dependencies.on_removed
        self.peer_notes, self.write_peer_notes = dependencies.peer_notes, dependencies.write_peer_notes
        self.standing = standing = Standing(settings, dependencies)
        self.contacts = Contacts(settings.node_id, 2 * settings.timings.election_timeout_s, self.clock())
        self.status = Status(standing, self.contacts, dependencies.state, settings, self.clock)
        self.wall_clocks = WallClocks(standing, self.contacts, dependencies, self.nonce >> 1)
        dependencies = replace(dependencies, wall_ms=self.wall_clocks.stamp_ms)  # entries carry the attested time
        settings = replace(settings, timings=replace(settings.timings, opening=self.nonce.to_bytes(NUMBER_BYTES)))
        self.manager = manager = ConsensusManager(settings, dependencies, standing, self.contacts)
        self.wall_clocks.send = manager.send
        self.applier = Applier(
            dependencies.state,
            dependencies.loop,
            dependencies.clock,
            on_applied=manager.applied,
            flush=dependencies.flush,
            on_flushed=self._flushed,
            on_space=partial(manager.space_changed, Silence.STORE_FULL),
            flush_entries=settings.flush_entries,
            flush_bytes=settings.flush_bytes,
            head_start=head_start(settings.node_id),
            damage=dependencies.damage,
        )
        self._take_requests(settings, dependencies)
        self._keep_bounded(settings, dependencies)
        manager.connect(self.applier, self.proposals, self.reads, self.snapshots.offer)
        self.entrance = Entrance(standing, manager, self.applier, dependencies)
        self.ticker = Ticker(dependencies.loop, self.clock, self._tick)
        self.health = Health(self, dependencies)
        self.wall_clocks.on_round_trip = self.health.round_trip
        manager.on_leader, manager.before_silence = self._leader_known, self.health.before_silence
        self._taken_over_at = 0.0
        self._expire_at = 0.0
        self._seen = (0, 0)
        """Applied index and reads, as of the last tick."""
        self._frames_taken = 0
        self._forget_at = 0.0
        self._stopped = False
        self.after_tick: list[Callable[[float], None]] = []
        """Called a few times a second, for the packages above this one."""
        self.on_outvoted: list[Callable[[Refusal], None]] = []
        """Called with the answer for the calls that are open when this node finds itself outvoted."""
        self._takers: dict[int, Callable[[NodeId, bytes], None]] = {
            frames.FORWARD: self.proposals.forward_received,
            frames.FORWARD_REPLY: self.proposals.forward_reply_received,
            frames.READ_INDEX: self.reads.question_received,
            frames.READ_INDEX_REPLY: self.reads.answer_received,
            frames.RENEW: self.renewals.question_received,
            frames.RENEW_REPLY: self.renewals.answer_received,
            frames.CLOCK: self.wall_clocks.question_received,
            frames.CLOCK_REPLY: self.wall_clocks.answer_received,
            frames.SNAPSHOT_OFFER: self.snapshots.offer_received,
            frames.SNAPSHOT_DONE: self.snapshots.done_received,
        }

    def _take_requests(self, settings: ConsensusSettings, dependencies: Dependencies) -> None:
        """Make the parts that hold what clients wait for."""
        standing, manager = self.standing, self.manager
        own_numbers = self.nonce >> 1  # where this process begins to count what peers answer by number
        store = self._store = cast("KvStoreExecutor", dependencies.state)
        self.timekeeper = Timekeeper(
            standing,
            store,
            self.wall_clocks,
            settings.time,
            self.clock,
            manager.propose_entry,
            partial(dependencies.loop.call_soon, self._serve_waiting),
        )
        self.status.has_backlog = lambda: self._may_have_deadlines() and self._leader_is_behind()
        self.stale_deadlines = StaleDeadlines(standing, store, self.timekeeper, self.clock)
        self.proposals = Proposals(
            standing,
            self.applier,
            self.timekeeper,
            manager.feed,
            manager.send,
            settings,
            dependencies,
            tag_prefix=TAG.pack(dependencies.incarnation, self.nonce, 0)[:16],
            plan_space=self._plan_space,
            first_position=own_numbers,
        )
        self.proposals.value_of = store.get
        self.reads = Reads(
            standing,
            self.timekeeper.is_current,
            manager.feed,
            manager.send,
            dependencies,
            leader_wait_s=settings.leader_wait_s,
            first_request=own_numbers,
        )
        self.renewals = Renewals(
            standing,
            self.reads,
            self.timekeeper,
            manager.send,
            dependencies,
            leader_wait_s=settings.leader_wait_s,
            first=own_numbers,
        )

    def _keep_bounded(self, settings: ConsensusSettings, dependencies: Dependencies) -> None:
        """Make the parts that keep log and store from growing for ever, and help who needs what was dropped."""
        self.snapshots = Snapshots(
            self.standing, self.manager, self.applier, self.contacts, dependencies, self._snapshot_installed
        )
        self.replacement = Replacement(self.standing, self.manager, self.applier, self.snapshots, dependencies)
        self.cutter = LogCutter(
            dependencies.log,
            self.manager.feed,
            self.standing,
            self.applier,
            self.contacts,
            self.snapshots,
            retain_entries=settings.retain_entries,
            retain_bytes=settings.retain_bytes,
            erases_early=settings.retention.erase_after_s < settings.retention.retention_s,
        )
        self.retention = Retention(
            self.standing,
            settings.retention,
            cast("RetainedState", dependencies.state),
            propose=self.manager.propose_entry,
            took_over_ms=lambda: self.timekeeper.took_over_ms,
            machine_clock=settings.time.machine_clock,
        )
        early = head_start(settings.node_id)
        self.upkeep = Upkeep(
            self._store,
            settings.retention,
            self.clock,
            self.applier.flush_now,
            dependencies.space,
            early,
            dependencies.damage,
        )
        self._spare_time = SpareTime(
            dependencies.loop, self._sweep_on, partial(self._work_done, dependencies.scheduler)
        )

    # --- life ---

    def start(self) -> None:
        """
        Begin to write, and take part at once if this directory belongs to a cluster.

        Raises:
            StartupError: It does, and its log is empty.
        """
        self.manager.start_log()
        self.entrance.resume()
        self.ticker.start()

    async def stop(self, grace_s: float) -> None:
        """Refuse new work, give what is under way up to ``grace_s``, then stop links and log."""
        self.standing.stop()
        self.proposals.shut_down()
        end = self.clock() + grace_s
        while self.clock() < end and (self.proposals.pending_count or self.reads.any_under_way):  # noqa: ASYNC110
            await asyncio.sleep(TICK_S)  # a poll per tick, in shut-down only
        await self.snapshots.stop()
        self.reads.shut_down(self.standing.gone())
        self.renewals.shut_down(self.standing.gone())
        self.proposals.abandon()
        await self.manager.stop()
        self.halt()

    def halt(self) -> None:
        """Storage closes now, but the loop goes on for a moment: neither a tick nor a replay may run into it."""
        self.ticker.stop()
        self.applier.halt()
        self._stopped = True

    def leave(self, members: Configuration) -> None:
        """Stop taking part for good, and tell all who wait: this data directory is not among ``members``."""
        self.standing.leave(members)
        self._note_removed()
        self.reads.shut_down(self.standing.gone())
        self.renewals.shut_down(self.standing.gone())
        self.proposals.abandon()

    # --- who hears of what ---

    def frame_received(self, peer: NodeId, kind: int, payload: bytes, *, seated: bool) -> None:
        """
        One frame from a node that keeps the log of the same cluster; raises RemoteError if no honest peer sends it.

        Of one that is not ``seated`` only an offer of a snapshot counts; see also `ConsensusManager.message_received`.
        """
        self._frames_taken += 1
        if kind == frames.MACHINE:
            self.manager.message_received(peer, payload, seated=seated)
        elif kind not in self._takers:
            msg = f"unknown frame kind {kind}"
            raise RemoteError(msg)
        elif seated or kind == frames.SNAPSHOT_OFFER:
            if kind in (frames.FORWARD, frames.READ_INDEX):
                self.manager.feed(PeerWaits(peer))
            self._takers[kind](peer, payload)

    @property
    def can_leave_work_to_peers(self) -> bool:
        """Whether there are other voters, and the algorithm can hand leadership over to them."""
        return not self.standing.is_sole_voter and ALGORITHMS[self.settings.algorithm].takes_changes

    @property
    def is_sole_voter(self) -> bool:
        """Whether no other node votes."""
        return self.standing.is_sole_voter

    def condition_changed(self) -> None:
        """This node has become sound, damaged, outvoted or stuck."""
        standing = self.standing
        standing.condition_changed()
        if standing.damage.is_outvoted:
            self.proposals.abandon()
            for end_calls in self.on_outvoted:
                end_calls(standing.gone())

    def _may_seek_office(self) -> bool:
        """Without ticks, a node neither stands nor sends heartbeats. So an outvoted node yields, even with raftos."""
        yields = self.standing.damage.is_outvoted and not self.can_leave_work_to_peers
        return not (self.standing.listens or yields)

    def _leader_known(self) -> None:
        if self.standing.has_peers:
            self._taken_over_at = self.clock() + TAKE_OVER_S
            self._expire_at = 0.0  # asks again for the renewals that went to the last leader
            self.ticker.hurry(TAKE_OVER_TICK_S)
            self.health.leader_known()

    def _tick(self, now: float) -> float:
        """Returns the time until the next one."""
        manager, standing = self.manager, self.standing
        manager.watch_log(now)
        if standing.has_peers:
            self.health.tick(now)
        if standing.machine is not None and standing.is_participating:
            if self._may_seek_office():
                manager.feed(Ticked(now, self._draw(), standing.verdict.defers))
            self.wall_clocks.tick()
            self.timekeeper.tick()
            self._serve_waiting()
        if now >= self._expire_at:
            self._expire_at = now + EXPIRY_S
            self.proposals.expire(now)
            self.reads.expire(now)
            self.renewals.expire(now)
            self.applier.tick(now)
            self.snapshots.tick(now)
            for tick in self.after_tick:
                tick(now)
        if now < self._taken_over_at:
            return TAKE_OVER_TICK_S
        timings = self.settings.timings
        if not self._is_at_rest(now, timings.heartbeat_s) or self.health.needs_ticks(now):
            return TICK_S
        # A timer may run out a millisecond early, and the heartbeat would then have to wait for another tick.
        return max(TICK_S, min(REST_S, timings.heartbeat_s, timings.election_timeout_s / 10) + 0.001)

    def _is_at_rest(self, now: float, heartbeat_s: float) -> bool:
        """Whether nothing was written since the last tick, nothing is under way, and the leader is well."""
        standing, machine = self.standing, self.standing.machine
        (applied, reads), self._seen = self._seen, (standing.applied_index, self.reads.index_times.count)
        if machine is None or not applied == standing.applied_index == machine.last_index:
            return False
        if self._seen[1] - reads > REST_READS_MAX or self.upkeep.working or self.proposals.pending_count:
            return False
        if standing.is_leader:
            return not self.timekeeper.is_behind and machine.transferring_to is None
        return standing.leader is not None and now - self.contacts.leader_heard < 2 * heartbeat_s

    def _serve_waiting(self) -> None:
        """Go on with all that waits for a leader which is current (`Timekeeper.is_current`)."""
        if self._stopped or not self.standing.is_participating:
            return
        now = self.clock()
        self.proposals.flush()
        self.renewals.flush()
        self.reads.flush()
        if self._may_do_upkeep():
            self.retention.tick(now)
            self.upkeep.tick(now)
            self.proposals.grouping.pause_s_per_byte = self.upkeep.pause_s_per_byte
            if self._store.sweeper.active and self.settings.retention.sweeps_in_spare_time:
                self._spare_time.use()
        self.stale_deadlines.tick(now, urgent=self.standing.space.plan.is_full)
        if now >= self._forget_at:
            self._forget_at = now + FORGET_S
            store = self._store
            self.cutter.forget(store.low_watermark, store.last_commit_version, now, self.upkeep.erase_pause_s())

    def _may_do_upkeep(self) -> bool:
        """While the engine is behind, upkeep would only add to its work."""
        return not (self.applier.stalled or self.timekeeper.has_backlog)

    def _sweep_on(self) -> bool:
        return not self._stopped and self.standing.is_participating and self._may_do_upkeep() and self.upkeep.sweep_on()

    def _work_done(self, scheduler: Scheduler) -> tuple[Index, Index, float, int]:
        """Changes with each write and each read, also with those that a peer serves with this node's help."""
        machine = self.standing.machine
        return (
            machine.last_index if machine else 0,
            self.standing.applied_index,
            scheduler.reading_s,
            self._frames_taken,
        )

    def _may_have_deadlines(self) -> bool:
        """After a restart they may all be in the part of the log that is not applied yet."""
        return bool(self._store.lifetimes.deadlines) or self.standing.applied_index < self.standing.replay[1]

    def _leader_is_behind(self) -> bool:
        """Whether the leader may still have to end keys that ran out during downtime, as far as this node knows."""
        if self.standing.is_leader:
            return self.timekeeper.is_behind
        report = None if self.standing.leader is None else self.contacts.reports.get(self.standing.leader)
        # A report that the leader sent before it served in this term says nothing about its backlog.
        return report is None or report.has_backlog or not report.may_serve or report.term < self.standing.term

    def _snapshot_installed(self, index: Index) -> None:
        """The state machine shows a snapshot: answer those who waited for it."""
        self.proposals.snapshot_installed()
        self.reads.applied(index)
        self.manager.catch_up()

    def _flushed(self) -> None:
        if not self.entrance.flushed() and self.standing.machine is not None and not self._stopped:
            self.cutter.cut()

    def look_at_space(self) -> None:
        """Get a new plan for the disks, and act on it. Whoever runs the node calls this every `space.watch.LOOK_S`."""
        standing, plan = self.standing, self._plan_space()
        self.proposals.follow(plan)
        self.manager.space_changed(Silence.RESERVE_USED, not plan.must_withdraw)
        # Only a leader counts: a follower's files reach the limit at another moment than the leader's.
        is_in_use = plan.is_full and standing.is_leader and self._has_replayed()
        self.proposals.reserve.look(
            plan.reserve_bytes, plan.stored_bytes, plan.reserve_may_take_bytes, is_in_use=is_in_use
        )
        if plan.must_trim_log and standing.machine is not None and not (standing.installing or self._stopped):
            self.cutter.cut(margin=False)  # that needs no quorum, and no free space

    def _plan_space(self) -> Plan:
        standing, linked = self.standing, self.contacts.linked()
        usage = Usage(
            store=self._store.files(),
            log_bytes=int(self._log.statistics()["size_bytes"]),
            uncommitted_bytes=standing.machine.uncommitted_bytes if standing.machine else 0,
            has_replayed=self._has_replayed(),
            peers=tuple(linked[voter][1].fullness for voter in standing.members.voters if voter in linked),
            quorum=standing.members.quorum,
            now=self.clock(),
        )
        self._tend_store(usage.store)
        return standing.space.look(usage)

    def _tend_store(self, files: EngineFiles) -> None:
        self._store.engine.tend(files)
        if files.has_orphans and self.applier.has_space and not self.standing.damage.may_be_in_table:
            self.applier.flush_now()

    def _has_replayed(self) -> bool:
        return self.standing.applied_index >= self._log.recovered.last_index

    def reclaim(self) -> None:
        """On demand: have what is past retention leave store and log now; `Upkeep.is_reclaiming` tells the end."""
        self.upkeep.reclaim()
        self.cutter.erase(self._store.low_watermark)

    def compact_log(self) -> tuple[Index, Index]:
        """On demand: drop every entry that the store holds durably; the base of the log before and after."""
        machine = self.standing.machine
        before = machine.base_index if machine is not None else 0
        return before, self.cutter.cut_all() if machine is not None else before
