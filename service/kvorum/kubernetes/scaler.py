"""
Applies the decisions of `kubernetes.decision`: reads the wanted size, asks for a decision, and carries it out.

Every pod runs a scaler. All of them read the size of the StatefulSet; the one on the leader adds wanted nodes and
removes surplus ones that are gone. A pod that is told to stop first asks its scaler whether this is a restart or
whether it should leave. One task does everything, also the genesis record, the ConfigMap that names the
cluster formed here, so that no two steps interfere.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final, cast

import structlog

from kvorum.cluster.birth import Listed
from kvorum.cluster.changes import MEMBERS_MAX, Change
from kvorum.cluster.membership import CAUGHT_UP_ENTRIES
from kvorum.core.algorithms import ALGORITHMS
from kvorum.core.cluster import Configuration
from kvorum.core.errors import StartupError
from kvorum.kubernetes._own_pod import OwnPod
from kvorum.kubernetes._places import Places, placement_metrics
from kvorum.kubernetes._turns import is_last_to_serve
from kvorum.kubernetes.client import Failure, Reason
from kvorum.kubernetes.decision import (
    GONE,
    Decision,
    Intent,
    ScaleState,
    Seat,
    Situation,
    Step,
    decide,
    find_heir,
    find_surplus,
    watch_absences,
)
from kvorum.kubernetes.events import Events
from kvorum.kubernetes.problem_events import ProblemEvents
from kvorum.observe.metrics import Metric, gauge
from kvorum.status.page import page_of_report

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Iterable

    from kvorum.cluster.cluster import Cluster
    from kvorum.cluster.copies import Copies, Groups
    from kvorum.config.pod import Pod
    from kvorum.config.settings import Settings
    from kvorum.consensus.consensus import Consensus
    from kvorum.core.ids import NodeId, Term
    from kvorum.kubernetes._turns import PodState
    from kvorum.kubernetes.api import KubernetesApi
    from kvorum.kubernetes.decision import Absence
    from kvorum.status.page import KubernetesPart, Page
    from kvorum.storage.data_directory import DataDirectory


LEADER_POLL_S: Final = 2.0
OTHERS_POLL_S: Final = 5.0
BUSY_POLL_S: Final = 0.5
"""Used until the size is known, while this pod is empty or stopping, and after each change of the members."""

BACK_OFF_S_MAX: Final = 30.0
JITTER: Final = 0.2

CHANGE_S: Final = 5.0
"""How long one change of the members may take before the situation is read again."""

LEAVE_S: Final = 100.0
"""How long a pod waits for its turn and its removal. The chart's grace period of 120 s also covers the stop."""

LEADERLESS_S: Final = 10.0
"""After this long without a leader, check whether a quorum can run at all."""

KEEP_S: Final = 5.0
"""How often a leader checks its EndpointSlice and the genesis record, which somebody may have replaced."""

PODS_MAX: Final = 8
"""Pods that are checked in one round; there are rarely more surplus members."""

_SIZE: Final = "the size of the StatefulSet cannot be read"
_POD: Final = "whether a pod is there cannot be read"
_PLACE: Final = "the machine of a pod cannot be read"
_SLICE: Final = "the leader's EndpointSlice cannot be written"
_CHANGE: Final = "a change of the membership was not made"
_RECORD: Final = "the genesis record cannot be read or written"
_FOREIGN: Final = "the genesis record names another cluster"
_ASIDE: Final = "the directory that was set aside cannot be deleted"

_NEXT_STEPS: Final[dict[str, str]] = {
    Reason.FORBIDDEN: "give the service account the chart's Role, or set [discovery] api = false",
    Reason.MISSING: "run helm upgrade: the chart makes the object that is missing",
}

log = structlog.get_logger("kvorum.kubernetes")


class Scaler:
    """`listed` says which pods form the cluster. Call `start`; at SIGTERM `serve_on`, `stopping` and `stop`."""

    _cluster: Cluster
    _consensus: Consensus
    _directory: DataDirectory
    _fail: Callable[[BaseException], None]

    def __init__(
        self,
        settings: Settings,
        pod: Pod,
        api: KubernetesApi | None,
        loop: asyncio.AbstractEventLoop,
        clock: Callable[[], float],
        randomness: random.Random,
    ) -> None:
        """Nothing is read yet. Without an ``api``, a mounted file says how many pods are wanted."""
        self._settings = settings.discovery
        self._pod = pod
        self._api = api
        self._loop = loop
        self._clock = clock
        self._randomness = randomness
        self.events = Events(pod, clock)
        self.findings: Callable[[], Page] = lambda: {}  # noqa: PIE807 - `dict` is no Page
        """What the node has found in its data and its certificates."""
        self.on_blocked: Callable[[], None] = lambda: None
        """Called again and again while this pod is wanted, and the others cannot leave."""
        self._problem_events = ProblemEvents(self.events)
        self._task: asyncio.Task[None] | None = None
        self._wake = asyncio.Event()
        self._left: asyncio.Future[bool] = loop.create_future()
        self._stopping_at: float | None = None
        self._spared: asyncio.Future[None] | None = None
        """From `serve_on` on: done once the clients have another pod."""
        self._leave_s = LEAVE_S
        self._groups: Groups | None = None
        """What the voters have found when they last compared their data for this leaving pod."""
        self._intent: Intent | None = None
        self._read_at = float("-inf")
        self._failures = 0
        self._complaints: dict[str, str] = {}
        """What does not work at the moment, and why."""
        self._absent: dict[NodeId, bool | None] = {}
        """Whether the pods of silent surplus members are gone."""
        self._pod_states: dict[NodeId, PodState] = {}
        """Of the voters, while this pod is stopping."""
        self._own_pod = OwnPod()
        self._absences: dict[NodeId, Absence] = {}
        self._last: Decision = Decision(ScaleState.UNKNOWN, "nothing was read yet")
        has_record = api is not None and self._settings.genesis_config_map is not None
        own = Configuration.of([pod.member(pod.ordinal)])
        algorithm = settings.consensus.algorithm
        fixed_by = "" if ALGORITHMS[algorithm].takes_changes else algorithm
        self.listed = Listed(own, pod.birth_id, founder=None, has_record=has_record, fixed_by=fixed_by)
        self._kept: tuple[Term, float] = (-1, 0.0)

    # --- life ---

    def start(
        self,
        cluster: Cluster,
        consensus: Consensus,
        directory: DataDirectory,
        fail: Callable[[BaseException], None],
    ) -> None:
        """
        Start the task; its first round runs at once, because an empty pod waits for it.

        ``fail`` ends the process.
        """
        self._cluster, self._consensus, self._directory = cluster, consensus, directory
        self._standing = consensus.standing
        self._places = Places(self._pod, consensus, self._clock)
        self._fail = fail
        self._task = self._loop.create_task(self._run(), name="scaler")
        self._task.add_done_callback(self._ended)

    async def serve_on(self) -> None:
        """Stay Ready while only damaged pods would be left. A Service then uses a pod that is terminating."""
        if self._api is None or self._task is None or self._task.done() or not self._consensus.health.serving_nobody():
            return
        began, self._spared = self._clock(), self._loop.create_future()
        self._own_pod.end_by(time.time() + LEAVE_S)
        self._wake.set()
        await asyncio.wait((self._spared,), timeout=LEAVE_S)
        self._leave_s -= self._clock() - began

    async def stopping(self) -> bool:
        """
        Find out whether this stopping pod is to leave the cluster, and if so leave; it goes on voting meanwhile.

        Also a restart waits here, while the quorum needs this node. A pod whose object is gone waits for nothing.

        Returns:
            True if the cluster has removed this node; False for a restart, or if the removal took too long.

        Cancel:
            The removal may still take effect.
        """
        if self._task is None or self._task.done():
            return False
        self._stopping_at = self._clock()
        self._own_pod.end_by(time.time() + LEAVE_S)
        self._wake.set()
        await asyncio.wait((self._left,), timeout=self._leave_s)
        if self._left.done():
            return self._left.result()
        if self.wants(self._pod.ordinal):
            log.error(
                "this node can wait no longer, and stops although that may cost the quorum", why=self._last.reason
            )
            return False
        if self._last.state == ScaleState.BLOCKED:
            log.error("this node stops as a member, and keeps its data", why=self._last.reason)
            return False
        log.error(
            "this node was not removed in time, and stops as a member; the leader removes it once its pod is gone",
            next_step=f"kvorum member remove {self._pod.ordinal}",
            waits_for=self._last.reason,
        )
        return False

    async def stop(self) -> None:
        """End the task, and the connection to the API."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait((self._task,))
        if self._api is not None:
            self._api.close()

    def _ended(self, task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self._loop.call_exception_handler({"message": "the scaler failed", "exception": error})

    async def _run(self) -> None:
        while True:
            self._wake.clear()
            await self._step()
            with suppress(TimeoutError):
                async with asyncio.timeout(self._pause_s()):
                    await self._wake.wait()

    async def _step(self) -> None:
        spared = self._spared  # only a whole round after the signal has read all pods
        await self._look()
        self._pod_states = await self._read_pod_states()
        if spared and not spared.done() and not self._must_serve():
            spared.set_result(None)
        if self._standing.removed:
            self._end_as_removed()
            return
        self._compare_before_leaving()
        decision = decide(self._situation())
        self._note(decision)
        await self._perform(decision)
        if self._api is not None:
            if self._stopping_at is None:
                await self._keep_records(self._api)
                await self._look_at_places(self._api)
            self._problem_events.look(self._page(), self._clock())
            if self._intent is not None and not self._failures:  # Events wait while the API server is out of reach
                await self.events.send(self._api, self._intent.uid)
        await self._remove_aside()

    @property
    def _is_ending(self) -> bool:
        return self._stopping_at is not None or self._spared is not None

    def _must_serve(self) -> bool:
        return not self._own_pod.is_gone and is_last_to_serve(self._pod.ordinal, self._seats())

    def _compare_before_leaving(self) -> None:
        """Until the voters have agreed once. A voter that meets damage meanwhile says so itself."""
        surplus = {seat.node_id for seat in find_surplus(self._intent, self._seats())}
        if self._stopping_at is None or self._pod.ordinal not in surplus:
            self._groups = None
        elif self._groups is None or len(self._groups) > 1:
            voters = set(self._standing.members.voters)
            groups = self._cluster.membership.compared(voters, voters - surplus)
            self._groups = self._groups if groups is None else groups

    def _copies(self, seats: Iterable[Seat]) -> Copies:
        copies = self._cluster.membership.copies(frozenset(seat.node_id for seat in seats if seat.reachable))
        return replace(copies, disputes=self._groups) if self._groups and len(self._groups) > 1 else copies

    def _pause_s(self) -> float:
        acts = self._last.step != Step.WAIT or self._standing.machine is None
        pause_s = LEADER_POLL_S if self._standing.may_serve else OTHERS_POLL_S
        if (acts and not self._complaints) or self._intent is None or self._is_ending:
            pause_s = BUSY_POLL_S
        if not self._is_ending:
            pause_s = min(BACK_OFF_S_MAX, pause_s * 2 ** min(self._failures, 8))
        return pause_s * self._randomness.uniform(1 - JITTER, 1 + JITTER)

    # --- looking ---

    async def _look(self) -> None:
        """Read the wanted size, and whether the pods of silent surplus members are gone."""
        api, asked_at = self._api, self._clock()
        answer = self._read_file() if api is None else await api.read_statefulset()
        self._own_pod.note_answer(answer)
        intent = self._checked(_SIZE, answer)
        if intent is None:
            self._failures += 1
        else:
            self._failures, self._intent, self._read_at = 0, intent, asked_at
            if intent.counts:
                wanted = {*intent.ordinals()[:MEMBERS_MAX], self._pod.ordinal}
                self.listed.expect(Configuration.of(map(self._pod.member, wanted)), intent.first_ordinal)
        leads = self._standing.may_serve
        self._absent = {}
        # After a failure, check no pods: each further call would take as long, and a stopping pod waits for this.
        if api is not None and leads:
            silent = [seat.node_id for seat in find_surplus(intent, self._seats()) if not seat.reachable]
            for node_id in silent[:PODS_MAX]:
                self._absent[node_id] = self._checked(_POD, await api.read_pod_absent(self._pod.name_of(node_id)))
        self._absences = watch_absences(self._absences, self._seats(), self._intent, self._clock()) if leads else {}

    async def _read_pod_states(self) -> dict[NodeId, PodState]:
        """None of them, unless the API answers every call."""
        api = self._api
        if api is None or self._failures:
            return {}
        states = {}
        for node_id in self._pods_to_read():
            state = self._checked(_POD, await api.read_pod_state(self._pod.name_of(node_id)))
            if state is None:
                return {}
            if node_id == self._pod.ordinal:
                self._own_pod.note_state(state)
            states[node_id] = state
        return states

    def _pods_to_read(self) -> list[NodeId]:
        """A stopping pod reads itself and all voters. A running pod reads itself once, to learn its uid."""
        own = self._pod.ordinal
        if not self._is_ending:
            return [own] if self._own_pod.uid is None else []
        return [own, *(seat.node_id for seat in self._seats() if seat.voter and seat.node_id != own)]

    async def _look_at_places(self, api: KubernetesApi) -> None:
        if not self._failures:
            self._checked(_PLACE, await self._places.read(api))

    def _page(self) -> Page:
        """As much of this node's page as the Events need."""
        page = page_of_report(self._consensus.status.report()) | cast("Page", self._cluster.status()) | self.findings()
        advice = self._standing.advice if self._standing.leader is None else ""
        return page | {"advice": advice, "stopping": self._stopping_at is not None, "kubernetes": self.status()}

    def _checked[T](self, what: str, answer: T | Failure, next_step: str = "none: it is tried again") -> T | None:
        """
        The answer of a call.

        For a failure, log the reason once, until it works again or fails for another reason, and return None.
        """
        if not isinstance(answer, Failure):
            self._complaints.pop(what, None)
            return answer
        if self._complaints.get(what) != answer.reason:
            self._complaints[what] = answer.reason
            next_step = _NEXT_STEPS.get(answer.reason, next_step)
            log.warning(what, reason=answer.reason, error=answer.text, next_step=next_step)
        return None

    def _read_file(self) -> Intent | Failure:
        """Read the wanted size from the chart's file, where the API may not be used."""
        name = self._settings.replicas_file
        try:
            return Intent(max(0, int(Path(name or "").read_text(encoding="ascii"))), binding=False)
        except (OSError, ValueError) as error:
            return Failure(Reason.CONFIGURATION, f"[discovery] replicas_file is {name}: {error}")

    def _seats(self) -> tuple[Seat, ...]:
        """The current members, as this node knows them; none before there is a cluster."""
        consensus, machine, now = self._consensus, self._standing.machine, self._clock()
        if machine is None:
            return ()
        # A leader hears answers to its heartbeats. Followers hear only each other's reports.
        between_reports_s = 0.0 if self._standing.is_leader else consensus.settings.health_check_interval_s
        reachable = consensus.contacts.reachable(now, consensus.contacts.silent_s + between_reports_s)
        reports = consensus.contacts.reports
        damaged, rebuilding = consensus.health.damaged(), consensus.health.rebuilding()
        serving_nobody = consensus.health.serving_nobody()
        matches, committed = machine.matches(), machine.commit_index
        return tuple(
            Seat(
                node_id=(node_id := member.node_id),
                voter=member.voter,
                reachable=node_id in reachable,
                caught_up=matches.get(node_id, committed) + CAUGHT_UP_ENTRIES >= committed,
                pod_absent=self._absent.get(node_id),
                uptime_s=reports[node_id].uptime_ms / 1000 if node_id in reports else float("inf"),
                pod=self._pod_states.get(node_id),
                damaged=node_id in damaged,
                serves_nobody=node_id in serving_nobody,
                rebuilds=node_id in rebuilding,
            )
            for member in self._standing.members.members
        )

    def _situation(self) -> Situation:
        consensus, now = self._consensus, self._clock()
        machine, leads, seats = self._standing.machine, self._standing.may_serve, self._seats()
        stopping_s = None if self._stopping_at is None else now - self._stopping_at
        return Situation(
            own=self._pod.ordinal,
            leads=leads,
            leader_known=leads or consensus.status.contact_age_s() < LEADERLESS_S,
            intent=self._intent,
            intent_age_s=now - self._read_at,
            seats=seats,
            may_ask=self._complaints.get(_SIZE) not in (Reason.FORBIDDEN, Reason.CONFIGURATION),
            stopping_s=stopping_s,
            unjoined=frozenset(peer for peer, report in consensus.contacts.reports.items() if not report.has_data),
            change_open=leads and machine is not None and machine.change_refused() is not None,
            absences=self._absences,
            auto_join=self._settings.auto_join,
            auto_leave=self._settings.auto_leave,
            remove_after_s=self._settings.remove_after_seconds,
            pod_gone=self._own_pod.is_gone,
            fixed_by=self.listed.fixed_by,
            copies=self._copies(seats),
            is_comparing=self._groups is None,
            time_left_s=min(self._leave_s - (stopping_s or 0), self._own_pod.time_left_s(time.time())),
        )

    # --- doing ---

    def _end_as_removed(self) -> None:
        """This node is no longer a member: nothing is left to decide."""
        self._last = Decision(ScaleState.LEAVING, "the cluster has removed this node")
        if self._stopping_at is not None:
            self._leave(left=True)
        elif self._intent is not None and not self._intent.deleting and self._intent.wants(self._pod.ordinal):
            msg = (
                f"the cluster had removed node {self._pod.ordinal}, and it is wanted again: the process ends, so that "
                "it restarts with an empty data directory and joins again"
            )
            self._fail(StartupError(msg))

    def _note(self, decision: Decision) -> None:
        last, state = self._last, decision.state
        if decision == last:
            return
        by_hand = self._intent is not None and not self._intent.binding and state == ScaleState.SHRINKING
        if by_hand or state in (ScaleState.NO_QUORUM, ScaleState.BLOCKED):
            if decision.reason != last.reason:
                log.warning("scaling is blocked and needs help", state=state, reason=decision.reason)
        elif self._is_news(decision):
            log.info("scaling", step=decision.step, state=state, reason=decision.reason)
        if decision.step == Step.LEAVE != last.step:
            self.events.add("MemberLeaves", f"node {self._pod.ordinal}: {decision.reason}")
        self._last = decision

    def _is_news(self, decision: Decision) -> bool:
        """A stopping pod also logs each new reason for waiting."""
        return decision.state != self._last.state or decision.step != Step.WAIT or self._stopping_at is not None

    async def _perform(self, decision: Decision) -> None:
        cluster, step, node_id = self._cluster, decision.step, decision.node_id
        # This is how a node leaves: its reports say so, and the leader removes it (`cluster.seats`). A node that is
        # wanted again withdraws it.
        cluster.peers.leaving = step == Step.LEAVE
        if decision.state == ScaleState.BLOCKED and self.wants(self._pod.ordinal):
            self.on_blocked()
        if step == Step.STOP:
            if node_id is not None:  # it came to lead while it waited
                await cluster.membership.handover.hand_over(node_id)
            self._leave(left=False)
        elif step in (Step.LEAVE, Step.HAND_OVER) and node_id is not None:
            await cluster.membership.handover.hand_over(node_id)
        elif node_id is not None:
            await self._add_or_remove(step, node_id, decision.reason)

    async def _add_or_remove(self, step: Step, node_id: NodeId, reason: str) -> None:
        member = self._pod.member(node_id)
        change = Change(str(step), node_id, member.client_endpoint, member.peer_endpoint)
        outcome = await self._cluster.change(change, CHANGE_S)
        if self._checked(_CHANGE, outcome if outcome.ok else Failure(outcome.text, reason)) is not None:
            event = "MemberAdded" if step == Step.ADD else "MemberRemoved"
            self.events.add(event, f"{outcome.text}: {reason}", warning=step == Step.REMOVE)

    def _leave(self, *, left: bool) -> None:
        if not self._left.done():
            log.info("stopping", left=left, reason=self._last.reason)
            self._left.set_result(left)

    # --- what stands in the API server ---

    async def _keep_records(self, api: KubernetesApi) -> None:
        """
        Claim the genesis record for a new cluster.

        While this node leads, keep the record and the EndpointSlice correct.
        """
        standing = self._standing
        term, own, now = standing.term, standing.cluster_id, self._clock()
        birth = self._cluster.birth
        if birth.claim is not None:
            claim = birth.claim
            held = await self._claim_record(api, claim, empty=birth.empty)
            if held is not None:
                birth.recorded(held)
                self._tell_of_record(held, claim, f"pod {self._pod.name} waits for {birth.waits_for}")
        elif standing.may_serve and own and (term != self._kept[0] or now - self._kept[1] >= KEEP_S):
            self._kept = (term, now)
            held = await self._claim_record(api, own, members=[each.node_id for each in standing.members.members])
            if held is not None:
                self._tell_of_record(held, own, f"the genesis record names cluster {held.hex()}, not {own.hex()}")
            name = self._settings.leader_endpoint_slice
            if name is None or self._pod.ip is None:
                return
            if self._checked(_SLICE, await api.write_leader_slice(name, self._pod, term, own)):
                log.info("the leader's EndpointSlice now points to this pod", term=term)

    async def _claim_record(
        self, api: KubernetesApi, own: bytes, *, members: Iterable[NodeId] = (), empty: frozenset[NodeId] | None = None
    ) -> bytes | None:
        name = self._settings.genesis_config_map
        if name is None:
            return None
        return self._checked(_RECORD, await api.claim_record(name, own, self._pod.name, members=members, empty=empty))

    def _tell_of_record(self, held: bytes, own: bytes, text: str) -> None:
        """Report ``text`` if the genesis record holds another id than this node asked for."""
        if held == own:
            self._checked(_FOREIGN, held)
            return
        name = self._settings.genesis_config_map
        clear = f"kubectl -n {self._pod.namespace} patch configmap {name} --type merge -p '{{\"data\": null}}'"
        next_step = f"only if the data of that cluster is to be given up: {clear}"
        self._checked(_FOREIGN, Failure("foreign", text), next_step)
        self.events.add("ForeignGenesisRecord", f"{text}; {next_step}", warning=True)

    async def _remove_aside(self) -> None:
        """
        Delete the directory that was set aside, once the new one votes; until then somebody may need it.

        Delete it earlier if the disk is full: with too little space for both, the new one would never vote.
        """
        directory = self._directory
        if directory.aside.exists() and (self._standing.membership == "voter" or not self._standing.has_space):
            try:
                self._checked(_ASIDE, await asyncio.to_thread(directory.remove_aside))
                log.info("the directory that was set aside is deleted: this node votes, or its disk is full")
            except OSError as error:
                self._checked(_ASIDE, Failure("disk", str(error)))

    # --- telling ---

    def heir(self) -> NodeId | None:
        """The next leader when this node is told to stop; None leaves the choice to `Handover`."""
        return find_heir(self._pod.ordinal, self._intent, [seat for seat in self._seats() if not seat.rebuilds])

    def wants(self, node_id: NodeId) -> bool:
        """Whether the StatefulSet wants a pod with this ordinal, as last read."""
        intent = self._intent
        return intent is not None and intent.binding and not intent.deleting and intent.wants(node_id)

    def status(self) -> KubernetesPart:
        """For the status page: what the scaler does or waits for."""
        intent = self._intent
        surplus = sorted(seat.node_id for seat in find_surplus(intent, self._seats()))
        return {
            "pod": self._pod.name,
            "namespace": self._pod.namespace,
            "desired_replicas": intent.replicas if intent is not None and intent != GONE else None,
            "read_age_s": None if intent is None else round(self._clock() - self._read_at, 1),
            "state": self._last.state,
            "reason": self._last.reason,
            "stop_deadline": self._own_pod.deadline,
            "missing_pods": [self._pod.name_of(node_id) for node_id in self._last.missing],
            "surplus_members": surplus,
            "api": "off" if self._api is None else self._complaints.get(_SIZE, "ok"),
            "placement": self._places.placement(surplus),
            "complaints": [f"{what}: {reason}" for what, reason in self._complaints.items()],
        }

    def metrics(self) -> Iterable[Metric]:
        """The source of this room's metrics (docs/operations/metrics.md)."""
        status = self.status()
        replicas, surplus = status["desired_replicas"], len(status["surplus_members"])
        if replicas is not None:
            yield gauge(
                "kvorum_k8s_desired_replicas", "Replicas the StatefulSet asks for, as this node last read it.", replicas
            )
        states = [({"state": str(state)}, float(state == self._last.state)) for state in ScaleState]
        yield Metric("kvorum_scale_state", "gauge", "1 for the current state of scaling.", list(states))
        yield gauge("kvorum_scale_surplus_members", "Members that are no longer wanted.", surplus)
        yield from placement_metrics(status["placement"])
        counts = {} if self._api is None else self._api.errors
        errors = [({"reason": str(reason)}, float(counts.get(reason, 0))) for reason in Reason]
        yield Metric(
            "kvorum_k8s_api_errors_total",
            "counter",
            (
                "Calls of the Kubernetes API that failed. `reason` is `forbidden`, `missing`, `conflict`, "
                "`invalid`, `server`, `unreachable`, `configuration` or `busy`."
            ),
            list(errors),
        )
