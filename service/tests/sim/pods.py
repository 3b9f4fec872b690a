"""A StatefulSet on virtual time: its controller, its API server, and a `Scaler` in each pod's process."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from pathlib import Path
from types import SimpleNamespace

from kvorum.cluster.birth import Listed
from kvorum.cluster.changes import Action, Change
from kvorum.config.pod import Pod
from kvorum.config.settings import Consensus, Discovery, Settings
from kvorum.core.algorithms import DEFAULT
from kvorum.core.cluster import Configuration
from kvorum.kubernetes._turns import PodState
from kvorum.kubernetes.client import Failure, Reason
from kvorum.kubernetes.decision import GONE, Intent
from kvorum.kubernetes.scaler import Scaler
from kvorum_sim.process import Bounds
from kvorum_sim.world import World, seat
from tests.support.worlds import held, written

GRACE_S = 120.0
"""As in the chart: then a pod is killed."""


class PodWorld(World):
    """Nodes that know nobody but themselves until their scaler has read who is wanted."""

    def __init__(self, seed, *, nodes, has_record, bounds):
        super().__init__(seed, nodes=nodes, bounds=bounds)
        self._has_record = has_record
        self._files = {node_id: Configuration.of([seat(node_id)]) for node_id in range(nodes)}

    def _listed(self, node_id):
        own = Configuration.of([seat(node_id)])
        return Listed(own, b"simulated set...", founder=None, has_record=self._has_record)


class SimulatedPod(Pod):
    """A pod whose peers have the simulation's names."""

    def member(self, ordinal):
        return seat(ordinal)


class SimulatedApi:
    """What `KubernetesApi` offers, answered from a `StatefulSet`, after a while."""

    def __init__(self, pods):
        self._pods = pods
        self.errors = Counter()

    async def _answer(self, answer):
        await asyncio.sleep(self._pods.world.chance.uniform(0.001, 0.05))
        if self._pods.api_down:
            self.errors[Reason.UNREACHABLE] += 1
            return Failure(Reason.UNREACHABLE, "simulated")
        return answer()

    async def read_statefulset(self):
        return await self._answer(self._pods.intent)

    async def read_pod_absent(self, name):
        return await self._answer(lambda: int(name.rpartition("-")[2]) not in self._pods.present)

    async def read_pod_state(self, name):
        return await self._answer(lambda: self._pods.pod_state(int(name.rpartition("-")[2])))

    async def read_pod_places(self, name):
        return await self._answer(lambda: {"machine": f"machine-of-{name}"})

    async def claim_record(self, _name, cluster_id, _recorder, **_):
        return await self._answer(lambda: self._pods.world.genesis.claim(cluster_id))

    async def write_leader_slice(self, _name, pod, term, _cluster_id):
        def write():
            known = self._pods.leader_slice
            if known is not None and known.term > term:
                return Failure(Reason.CONFLICT, "simulated")
            self._pods.leader_slice = SimpleNamespace(term=term, pod=pod.name)
            return self._pods.leader_slice != known

        return await self._answer(write)

    async def emit_event(self, event):
        notice = SimpleNamespace(reason=event["reason"], text=event["message"])
        return await self._answer(lambda: self._pods.notices.append(notice))


class StatefulSet:
    """Starts pods that are wanted and stops those that are not, all at once; a pod's volume outlives it."""

    def __init__(self, seed, *, nodes, replicas, algorithm=DEFAULT, rebuild_damaged=False, **discovery):
        self.discovery = Discovery(
            method="kubernetes", genesis_config_map="record", leader_endpoint_slice="leader", **discovery
        )
        bounds = Bounds(algorithm=algorithm, rebuild_damaged=rebuild_damaged)
        self.world = PodWorld(seed, nodes=nodes, has_record=self.discovery.api, bounds=bounds)
        self.replicas = replicas
        self.first = 0
        self.deleting = False
        self.gone = False
        self.api_down = False
        self.present: set[int] = set()
        """Pods that are there, running or ending."""
        self.scalers: dict[int, Scaler] = {}
        self.left: dict[int, bool] = {}
        """What each pod that was stopped last said."""
        self.failed: list[str] = []
        self.notices = []
        self.leader_slice = None
        self._ending: dict[int, asyncio.Task] = {}
        self._deleted_at: dict[int, int] = {}
        """In whole seconds, as the API server keeps it."""
        self.kept_down: set[int] = set()
        """Pods that nothing starts: their machine is lost."""

    def intent(self):
        if self.gone:
            return GONE
        return Intent(self.replicas, self.first, self.deleting, uid="uid-1")

    @property
    def wanted(self):
        return set(self.intent().ordinals()) if not self.deleting and not self.gone else set()

    def pod_state(self, ordinal):
        uid = f"pod-{ordinal}" if ordinal in self.present else None
        if ordinal in self._deleted_at:
            return PodState(deleted_at=self._deleted_at[ordinal], uid=uid)
        process = self.world.process(ordinal)
        return PodState(serves=process is not None and self._is_ready(process), uid=uid)

    def _is_ready(self, process):
        return all(passes for _, passes in process.consensus.status.readiness())

    # --- the controller ---

    def scale(self, replicas, *, first=0):
        """What `kubectl scale` does, and what follows from it."""
        self.replicas, self.first = replicas, first
        self.reconcile()

    def delete(self):
        self.deleting = True
        self.reconcile()

    def reconcile(self):
        for ordinal in sorted(self.present - self.wanted, reverse=True):
            self.stop(ordinal)
        for ordinal in sorted(self.wanted - self.present - self.kept_down):
            self._run(ordinal)

    def stop(self, ordinal):
        """Tell a pod to stop; when it has ended it comes back if it is wanted."""
        if ordinal not in self._ending:
            self._deleted_at[ordinal] = int(self.world.now())
            self._ending[ordinal] = self.world.loop.create_task(self._end(ordinal))
        return self._ending[ordinal]

    def kill(self, ordinal):
        """A pod dies with its machine, and its object is deleted."""
        self.kept_down.add(ordinal)
        self._gone(ordinal)

    def bring_back(self, ordinal):
        self.kept_down.discard(ordinal)
        self.reconcile()

    def _run(self, ordinal):
        if self.world.disk(ordinal).removed:
            self.world.wipe(ordinal)  # set aside by `app.directory`
        process = self.world.start(ordinal)
        self.present.add(ordinal)
        pod = SimulatedPod("kv", ordinal, "kv", "data", "local", 9090, 7090, f"10.0.0.{ordinal}")
        api = SimulatedApi(self) if self.discovery.api else None
        chance = random.Random(f"scaler {self.world.seed} {ordinal}")
        settings = Settings(discovery=self.discovery, consensus=Consensus(algorithm=self.world.bounds.algorithm))
        scaler = Scaler(settings, pod, api, process.loop, process.clock, chance)
        process.cluster.birth.listed.fixed_by = scaler.listed.fixed_by
        scaler.listed = process.cluster.birth.listed
        scaler.on_blocked = process.rebuilder.hurry
        self.scalers[ordinal] = scaler
        directory = SimpleNamespace(aside=Path("/nonexistent"))
        scaler.start(process.cluster, process.consensus, directory, lambda error: self._fail(ordinal, process, error))

    async def _end(self, ordinal):
        process, scaler = self.world.process(ordinal), self.scalers[ordinal]
        try:
            async with asyncio.timeout(GRACE_S):
                # In the order of `app.node`.
                await scaler.serve_on()
                process.consensus.standing.stops_soon = True
                await process.cluster.membership.handover.hand_over(scaler.heir())
                await asyncio.sleep(self.discovery.drain_seconds)
                self.left[ordinal] = await scaler.stopping()
        finally:
            self._ending.pop(ordinal, None)
            if self.world.process(ordinal) is process and ordinal in self.present:
                self._gone(ordinal)
                self.reconcile()

    def _gone(self, ordinal):
        self.present.discard(ordinal)
        self._deleted_at.pop(ordinal, None)
        self.scalers.pop(ordinal, None)
        self.world.crash(ordinal)

    def _fail(self, ordinal, process, error):
        """The container ends and starts again."""

        def again():
            if self.world.process(ordinal) is process:
                self._gone(ordinal)
                self.reconcile()

        self.failed.append(str(error))
        self.world.loop.call_later(1.0, again)

    # --- watching ---

    def members(self):
        """Voters of the leader's configuration; learners are negative, to show in a failure."""
        leader = self.world.leader()
        if leader is None:
            return set()
        return {m.node_id if m.voter else -m.node_id - 100 for m in leader.consensus.standing.members.members}

    async def settled(self, wanted, *, within_s=90.0):
        """Wait until exactly these vote."""
        await self.world.until(
            lambda: self.members() == set(wanted),
            within_s=within_s,
            what=f"{sorted(wanted)} vote",
        )

    def state(self, ordinal):
        return self.scalers[ordinal].status()["state"]


async def grown(pods):
    """Start the pods and wait until all of them vote; some data, acknowledged."""
    pods.reconcile()
    await pods.settled(pods.wanted)
    return await written(pods.world, pods.first, 5, b"a")


async def lead(pods, ordinal):
    """Make a certain pod lead."""
    leader = pods.world.leader()
    if leader.node_id != ordinal:
        change = Change(Action.TRANSFER, ordinal)
        leader.change(change, 10.0)
    await pods.world.until(
        lambda: (found := pods.world.leader()) is not None and found.node_id == ordinal, within_s=20, what="it leads"
    )


async def data_is_there(pods, wanted):
    for ordinal in sorted(pods.present & pods.wanted):
        await held(pods.world, ordinal, wanted)
