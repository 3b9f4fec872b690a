"""A fake API server, the real client that talks to it, and a scaler on a consensus that grants what it is asked."""

from __future__ import annotations

import asyncio
import random
from dataclasses import replace
from types import SimpleNamespace

import pytest

from kvorum.cluster.changes import Outcome
from kvorum.cluster.cluster import Cluster
from kvorum.cluster.copies import Copies, Differences
from kvorum.config.pod import Pod
from kvorum.config.settings import Discovery, Settings
from kvorum.consensus.base.contacts import Contacts
from kvorum.consensus.base.frames import Report
from kvorum.core.cluster import Configuration
from kvorum.core.machine import Role
from kvorum.core.ports import Greeting
from kvorum.core.status import Health, MemberStatus, NodeReport
from kvorum.kubernetes import client, decision
from kvorum.kubernetes import scaler as scaler_module
from kvorum.kubernetes.api import KubernetesApi
from kvorum.kubernetes.credentials import CredentialsApi
from kvorum.kubernetes.scaler import Scaler
from tests.support.waiting import PATIENCE_S
from tests.unit.kubernetes.fake_api import NAMESPACE, STATEFULSET, FakeApi, pod_path

POD = Pod("kv", 2, "kv-headless", "data", "cluster.local", 9090, 7090, "10.0.0.2")
READY_POD = {"metadata": {}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}


@pytest.fixture
def server():
    fake = FakeApi()
    yield fake
    fake.stop()


@pytest.fixture
def make_api(server, tmp_path, monkeypatch):
    """The way of one pod to the server; each has one."""
    for name in ("CONNECT_S", "READ_S", "CALL_S"):  # a test of a server that hangs shortens them
        monkeypatch.setattr(client, name, PATIENCE_S)
    kubeconfig = server.write_kubeconfig(tmp_path / "kubeconfig")
    made = []

    def build():
        made.append(KubernetesApi(NAMESPACE, STATEFULSET, kubeconfig=kubeconfig))
        return made[-1]

    yield build
    for api in made:
        api.close()


@pytest.fixture
async def api(make_api):
    return make_api()


@pytest.fixture
async def credentials(server, tmp_path):
    """The calls for tokens and certificates."""
    return CredentialsApi(NAMESPACE, kubeconfig=server.write_kubeconfig(tmp_path / "kubeconfig"))


def report_of(own, leader, changes):
    """What a node knows of three members, which are healthy but for the changes, by their ids."""
    healthy = (MemberStatus(number, "", "", True, Health.HEALTHY, number == leader, 3, 0.1, 60) for number in range(3))
    members = tuple(replace(member, **changes.get(member.node_id, {})) for member in healthy)
    return NodeReport(own, Role.LEADER if own == leader else Role.FOLLOWER, 3, leader, "", 7, 7, 0, 60, members)


class FakeConsensus:
    """A follower among three voters that hears everybody, its leader first."""

    def __init__(self, own):
        self.node_id = own
        self.members = Configuration.of(POD.member(node_id) for node_id in range(3))
        timings = SimpleNamespace(election_timeout_s=1.0)
        self.settings = SimpleNamespace(timings=timings, node_timeout_s=15.0, health_check_interval_s=1.0)
        self.machine = SimpleNamespace(matches=dict, commit_index=7, change_refused=lambda: None)
        self.contacts = Contacts(own, silent_s=2.0, now=0.0)
        for peer in range(3):
            self.contacts.heard(peer, float("inf"))
        self.leader = 0
        self.may_serve = self.is_leader = False
        self.removed = False
        self.membership = "voter"
        self.standing = self.status = self.health = self
        self.has_space = self.is_participating = True
        self.cluster_id = bytes(16)
        self.term = 3
        self.sick = {}
        self.advice = ""

    def contact_age_s(self):
        return 0.1

    def report(self):
        return report_of(self.node_id, self.leader, self.sick)

    def damaged(self):
        return {node_id for node_id, state in self.sick.items() if state.get("sickness") == "damaged"}

    def serving_nobody(self):
        return set()

    def rebuilding(self):
        return set()

    def meet(self, peer, *, has_data):
        """A link stands to a peer, and it has told about itself."""
        member = POD.member(peer)
        self.contacts.greetings[peer] = Greeting(bytes(16), POD.birth_id, peer, 5, member.client_endpoint, "", (1, 0))
        report = Report(
            has_data=has_data,
            role=Role.FOLLOWER,
            may_serve=False,
            term=1,
            leader=None,
            commit_index=0,
            applied_index=0,
            uptime_ms=0,
            recorded_incarnation=0,
        )
        self.contacts.reported(peer, 5, report)


def place(server, consensus, ordinal, machine, zone=None, process=1):
    """A member's pod runs on this machine, and has a link to the node of `consensus`."""
    labels = {"topology.kubernetes.io/zone": zone} if zone else None
    server.put(pod_path(POD.name_of(ordinal)), {"metadata": {"labels": labels}, "spec": {"nodeName": machine}})
    if ordinal != consensus.node_id:
        consensus.meet(ordinal, has_data=True)
        consensus.contacts.heard(ordinal, float("inf"))
        consensus.contacts.greetings[ordinal] = replace(consensus.contacts.greetings[ordinal], process=process)


class FakeBirth:
    """Forms no cluster, but wants `claim` to stand in the genesis record, until some cluster does."""

    def __init__(self):
        self.claim = self.empty = None
        self.waits_for = ""
        self.held = []

    def recorded(self, cluster_id):
        self.claim = None
        self.held.append(cluster_id)


class GrantingCluster(Cluster):
    """What it is asked to change is noted, and granted while `grants` is set: then this node is removed."""

    def __init__(self, consensus):
        self._consensus = consensus
        self._standing = consensus.standing
        self.birth = FakeBirth()
        self.peers = self.membership = self
        self._leaving = False
        self.changes = []
        self.grants = True
        self.page = {}

    def status(self):
        return self.page

    def compared(self, voters, _kept):
        return [voters]

    def copies(self, answering):
        return Copies.of(answering, self._consensus.damaged(), Differences())

    @property
    def leaving(self):
        return self._leaving

    @leaving.setter
    def leaving(self, leaving):
        self._leaving = leaving
        self._consensus.standing.removed |= leaving and self.grants

    async def change(self, change, _timeout_s):
        self.changes.append((change.action, change.node_id))
        if not self.grants:
            return Outcome(ok=False, text="no quorum")
        self._consensus.standing.removed = True
        return Outcome(ok=True, text="removed")


@pytest.fixture
async def make(make_api, server, tmp_path, monkeypatch):
    """A started scaler on a fake follower, with the real client against the fake API server."""
    for name in ("OTHERS_POLL_S", "LEADER_POLL_S", "KEEP_S", "BUSY_POLL_S"):
        monkeypatch.setattr(scaler_module, name, 0.02)
    monkeypatch.setattr(scaler_module, "BACK_OFF_S_MAX", 0.1)
    for name in ("FRESH_S", "PATIENCE_S"):  # a busy machine is no silent API server
        monkeypatch.setattr(decision, name, PATIENCE_S)
    for ordinal in range(3):
        server.put(pod_path(POD.name_of(ordinal)), READY_POD)
    loop = asyncio.get_running_loop()
    made = []

    def build(directory=None, **discovery):
        settings = Settings(discovery=Discovery(method="kubernetes", **discovery))
        api = make_api() if settings.discovery.api else None
        scaler = Scaler(settings, POD, api, loop, loop.time, random.Random(1))
        consensus, failures = FakeConsensus(2), []
        cluster = GrantingCluster(consensus)
        made.append(scaler)
        scaler.start(cluster, consensus, directory or SimpleNamespace(aside=tmp_path / "aside"), failures.append)
        return SimpleNamespace(scaler=scaler, cluster=cluster, consensus=consensus, failures=failures, api=api)

    yield build
    for scaler in made:
        await scaler.stop()
