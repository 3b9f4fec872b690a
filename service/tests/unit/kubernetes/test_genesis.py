"""The record of the birth: one id, written once, whoever tries and however often."""

from __future__ import annotations

import asyncio

import pytest

from kvorum.core.life import make_cluster_id
from tests.support.waiting import eventually
from tests.unit.kubernetes.fake_api import GENESIS, GENESIS_PATH

OWN, OTHER = make_cluster_id(1000, 7), make_cluster_id(1000, 8)
AGAIN = make_cluster_id(2000, 7)
"""What the directory that was to form `OWN` is to form after a restart."""


async def claimed(pod, cluster_id):
    birth = pod.cluster.birth
    birth.claim = cluster_id
    await eventually(lambda: birth.claim is None)
    return birth.held[-1]


def held(server):
    return server.objects[GENESIS_PATH]["data"]["cluster_id"]


async def test_genesis_claim_of_an_empty_record_holds(make, server) -> None:
    """Who comes first stands there; the object says in words who that was."""
    assert await claimed(make(genesis_config_map=GENESIS), OWN) == OWN
    assert server.objects[GENESIS_PATH]["data"] == {"cluster_id": OWN.hex(), "recorded_by": "kv-2"}


async def test_genesis_claim_of_a_record_with_another_id_learns_it(make, server) -> None:
    """Nobody writes over a record; the one who comes late is told what stands there, and people how to clear it."""
    server.put(GENESIS_PATH, {"data": {"cluster_id": OTHER.hex(), "recorded_by": "kv-0"}})

    assert await claimed(make(genesis_config_map=GENESIS), OWN) == OTHER
    assert server.objects[GENESIS_PATH]["data"] == {"cluster_id": OTHER.hex(), "recorded_by": "kv-0"}
    await eventually(lambda: server.events)
    assert "kubectl -n data patch configmap kv-genesis --type merge" in server.events[0]["message"]


async def test_genesis_claim_again_with_the_same_id_says_form_now(make) -> None:
    """After a crash between record and log the same directory finds its own id and goes on."""
    pod = make(genesis_config_map=GENESIS)
    await claimed(pod, OWN)

    assert await claimed(pod, OWN) == OWN


async def test_genesis_record_of_a_cluster_that_this_directory_never_formed_is_free_for_it(make, server) -> None:
    """It crashed between record and log, and goes by a later first index now; for any other directory it is taken."""
    pod = make(genesis_config_map=GENESIS)
    await claimed(pod, OWN)

    assert await claimed(make(genesis_config_map=GENESIS), OTHER) == OWN
    assert await claimed(pod, AGAIN) == AGAIN
    assert held(server) == AGAIN.hex()


@pytest.mark.parametrize("winner", [OTHER, make_cluster_id(3000, 7)])
async def test_genesis_claim_that_crosses_another_one_reads_it_again(make, server, winner) -> None:
    """A conflict is no answer: what stands there then decides, also where the record was free for this directory."""
    server.put(GENESIS_PATH, {"data": {"cluster_id": OWN.hex()}})
    server.before_put = lambda: server.put(GENESIS_PATH, {"data": {"cluster_id": winner.hex()}})
    pod = make(genesis_config_map=GENESIS)

    assert await claimed(pod, AGAIN) == (OTHER if winner == OTHER else AGAIN)
    assert pod.api.errors["conflict"] == 1


async def test_genesis_claims_at_once_agree(make) -> None:
    """Two pods that both believe to be the first get the same answer."""
    pods = make(genesis_config_map=GENESIS), make(genesis_config_map=GENESIS)
    first, second = await asyncio.gather(claimed(pods[0], OWN), claimed(pods[1], OTHER))

    assert first == second


@pytest.mark.parametrize("trouble", [403, 404, 503, b'{"metadata": {}, "data": {"cluster_id": "x"}}'])
async def test_genesis_claim_tries_again_until_the_record_can_be_had(make, server, trouble) -> None:
    """No cluster is formed on a guess: whatever is wrong, it waits, and goes on when that is mended."""
    server.trouble[GENESIS_PATH] = trouble
    pod = make(genesis_config_map=GENESIS)
    answer = asyncio.ensure_future(claimed(pod, OWN))
    await eventually(lambda: sum(pod.api.errors.values()) >= 3)
    assert not answer.done()
    server.trouble.clear()

    assert await answer == OWN


async def test_genesis_claim_of_a_pod_that_is_stopped_never_answers(make, make_api, server) -> None:
    """A node that goes away is not told to form a cluster after that."""
    server.trouble[GENESIS_PATH] = 503
    pod = make(genesis_config_map=GENESIS)
    pod.cluster.birth.claim = OWN
    await eventually(lambda: pod.api.errors)
    await pod.scaler.stop()
    server.trouble.clear()
    await make_api().read_statefulset()  # whatever was on its way has arrived

    assert pod.cluster.birth.held == []
    assert "data" not in server.objects[GENESIS_PATH]


@pytest.mark.parametrize(
    ("members", "empty", "replaced"),
    [("0 1 2", {0, 1, 2}, True), ("", {0, 1, 2}, True), ("0 1 2 3 4", {0, 1, 2}, False), ("", None, False)],
)
async def test_genesis_record_gives_way_to_a_restore_if_all_its_members_are_empty(
    make, server, members, empty, replaced
) -> None:
    """Fewer pods may be wanted than the cluster had: the volumes of the others may still hold its data."""
    server.put(GENESIS_PATH, {"data": {"cluster_id": OTHER.hex(), "members": members}})
    pod = make(genesis_config_map=GENESIS)
    pod.cluster.birth.empty = empty

    assert await claimed(pod, OWN) == (OWN if replaced else OTHER)
    assert held(server) == (OWN if replaced else OTHER).hex()


async def test_genesis_record_lists_the_members_of_a_running_cluster(make, server) -> None:
    """The leader writes them, also into a record that has the right id already."""
    server.put(GENESIS_PATH, {"data": {"cluster_id": bytes(16).hex()}})
    pod = make(genesis_config_map=GENESIS)
    pod.consensus.standing.may_serve = True
    await eventually(lambda: "members" in server.objects[GENESIS_PATH]["data"])
    pod.consensus.standing.may_serve = False

    assert server.objects[GENESIS_PATH]["data"]["members"] == "0 1 2"
