"""A machine falls silent under programs that have only the chart's URL."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final

import pytest

from cluster.commands import hold, not_yet, say, wait_until
from cluster.nodes import node_of, node_to_cut
from cluster.programs import ACCOUNT, program, user
from cluster.release import ROOT

if TYPE_CHECKING:
    from cluster.commands import Kubectl
    from cluster.faults import Faults
    from cluster.release import Release

pytestmark = pytest.mark.cluster

PAUSES: Final = (ROOT / "e2e/cluster/pods/pauses.py").read_text(encoding="utf-8")
LIMITS_S: Final = {"write": 2.0, "connect": 2.0, "watch": 3.0}
CUT_S: Final = 15.0
"""Shorter than Kubernetes takes to notice, so the Service sends connections to the silent pod all the time."""


def move_leader(release: Release, to: str) -> None:
    """Make this pod the leader."""
    if release.leader() != to:
        release.kubectl("exec", to, "-c", "kvorum", "--", "kvorum", "leader", "move", to.rpartition("-")[2])
    release.ready(3)


def pauses_at_a_cut(release: Release, shop: Kubectl, faults: Faults, silent: str, name: str) -> dict[str, Any]:
    """What new clients on another machine report of one cut."""
    pod = program(name, release, "shop", PAUSES)
    elsewhere = {"matchFields": [{"key": "metadata.name", "operator": "NotIn", "values": [silent]}]}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [elsewhere]}}
    pod["spec"]["affinity"] = {"nodeAffinity": required}
    shop.apply(ACCOUNT, pod)

    def printed(start: str) -> str:
        log = shop("logs", name)
        return next((line for line in log.splitlines() if line.startswith(start)), None) or not_yet(log)

    wait_until(lambda: printed("begun"), "the clients have begun", 120, pause_s=1.0)
    with faults.node_cut(silent):
        hold(CUT_S, f"{silent} stays cut off")
        shop("exec", name, "--", "sh", "-c", "kill -USR1 1")
        return json.loads(wait_until(lambda: printed("{"), "the clients report", 30))


def test_a_silent_machine_pauses_new_clients_briefly(release: Release, shop: Kubectl, faults: Faults) -> None:
    """With TLS and a login, writes pause for at most 2 s and watches for 3 s, whether the silent pod leads or not."""
    faults.needed()
    release.install({"closed": True, "tls.required": True, "access.users.shop": user(shop, "shop")})
    silent = node_to_cut(release, writers_node="")
    on_it, elsewhere, _ = sorted(release.running(), key=lambda pod: node_of(release, pod) != silent)

    too_long, failed = [], []
    for role, leader in (("leader", on_it), ("follower", elsewhere)):
        move_leader(release, leader)
        report = pauses_at_a_cut(release, shop, faults, silent, f"cut-of-a-{role}")
        release.ready(3)
        failed += report["failed"]
        for kind, pauses in report["pauses"].items():
            say(f"cut of a {role}: longest {kind} pause {max(pauses)} s; by client {sorted(pauses)}")
            too_long += [(role, kind, pause) for pause in pauses if pause > LIMITS_S[kind]]

    assert not failed
    assert not too_long
