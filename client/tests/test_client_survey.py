"""What the client says of a cluster that serves nobody: in its errors, and early to whoever wants to know."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from random import Random

import pytest

import kvorum_idl
from kvorum_client import KvorumClient, Member, NodeStatus, OutcomeUnknownError, UnavailableError
from kvorum_client._base.times import Backoff
from kvorum_client._monitor import waiting
from kvorum_client._nodes.survey import Survey
from tests.support.waiting import eventually

VOTERS = ("a:1", "b:1", "c:1")
OLD, FRESH = 60_000, 10


def status(node_id, *, heard=(), leader=None, voters=VOTERS):
    """What a node says that has heard these members just now."""
    members = tuple(
        Member(number, endpoint, None, True, 0 if number == node_id else FRESH if number in heard else OLD)
        for number, endpoint in enumerate(voters)
    )
    return NodeStatus(VOTERS[node_id], node_id, "follower", 1, None, leader, 1, 1, 0, members, "test", 1)


@pytest.mark.parametrize(
    ("answers", "silent", "fault"),
    [
        ([status(0)], ("b:1", "c:1"), "no quorum: 1 of 3 nodes answers; b:1 and c:1 do not"),
        ([status(0)], (), "no quorum: 1 of 3 nodes answers; b:1 and c:1 do not"),
        ([status(0, heard=(1, 2), leader="b:1")], (), None),
        ([status(0, heard=(1, 2), leader="b:1")], ("b:1", "c:1"), None),
        ([status(0, heard=(1,))], ("c:1",), "no leader: 2 of 3 nodes answer; c:1 does not"),
        ([status(0), status(1), status(2)], (), "no leader: 3 of 3 nodes answer"),
        ([status(0, leader="b:1"), status(2, leader="b:1")], ("b:1",), None),
        ([status(0, voters=())], ("b:1",), "no leader: 1 of 2 nodes answers; b:1 does not"),
        (
            [replace(status(0, voters=VOTERS[:1]), sickness="full")],
            (),
            "no leader: 1 of 1 nodes answers; no disk space or no inodes are left on node 0",
        ),
        ([], VOTERS, "no node answers: a:1, b:1 and c:1"),
    ],
)
def test_survey_names_the_fault_and_who_is_missing(answers, silent, fault):
    """A member counts if it answers or was heard by one that does; a cluster that serves has no fault."""
    assert fault == Survey(1.0, tuple(answers), silent, complete=True).fault


def test_survey_without_answers_says_nothing_of_nodes_that_were_not_asked():
    """A node that was slow a moment ago is there, for all we know."""
    assert Survey(1.0, (), ("b:1",), complete=False).fault is None


@pytest.fixture
async def survivor(nodes, status_of):
    """The only node left of three; it refuses writes, as it has no quorum."""
    members = [
        kvorum_idl.MemberInfo(node_id=number, kv_endpoint=node.endpoint, voter=True, last_contact_ms=OLD)
        for number, node in enumerate(nodes)
    ]
    alone = status_of(0, None, role="follower") | {"leader_id": None, "members": members}
    nodes[0].on("getStatus", alone)
    nodes[0].on("setKey", {"success": False, "error": "no leader took it", "error_code": "UNAVAILABLE"})
    for node in nodes[1:]:
        await node.stop()
    return nodes[0]


@pytest.mark.parametrize("all_known", [True, False])
async def test_set_without_a_quorum_says_so_and_names_who_is_missing(nodes, survivor, all_known):
    """Also if the client was given the survivor alone; and the write was certainly not done."""
    endpoints = [node.endpoint for node in nodes] if all_known else [survivor.endpoint]
    async with KvorumClient(endpoints, timeout_s=0.5) as client:
        with pytest.raises(UnavailableError) as caught:
            await client.set(b"k", b"v")

    missing = f"{nodes[1].endpoint} and {nodes[2].endpoint} do not"
    assert str(caught.value).startswith(f"no quorum: 1 of 3 nodes answers; {missing}; UNAVAILABLE from ")


async def test_on_wait_is_told_once_and_early_why_a_call_waits(nodes, survivor):
    """The reason comes while the call goes on, and not again while it stays the same."""
    told = []
    heard = asyncio.Event()

    def on_wait(reason):
        told.append(reason)
        heard.set()

    async with KvorumClient([node.endpoint for node in nodes], timeout_s=60.0, on_wait=on_wait) as client:
        write = asyncio.create_task(client.set(b"k", b"v"))
        await heard.wait()
        assert not write.done()
        survivor.on("setKey", {"success": True})
        await write

    (reason,) = told
    assert reason.startswith("no quorum: 1 of 3 nodes answers")


@pytest.fixture
def decided(survivor):
    """Set it to have the survivor answer the writes that it holds until then."""
    event = asyncio.Event()

    async def hold(_):
        await event.wait()
        return {"success": True}

    survivor.on("setKey", hold)
    return event


async def test_on_wait_is_told_the_truth_once_while_the_survivor_holds_the_call(nodes, decided, monkeypatch):
    """Replies come in the order of the calls: the one that waits for a leader must not make its node look dead."""
    monkeypatch.setattr(waiting, "NOTICE_S", 0.01)
    endpoints = [node.endpoint for node in nodes]
    told = []
    async with KvorumClient(endpoints, timeout_s=60.0, attempt_timeout_s=60.0, on_wait=told.append) as client:
        write = asyncio.create_task(client.set(b"k", b"v"))
        await eventually(lambda: nodes[0].count("setKey"))
        asked = nodes[0].count("getStatus")
        await eventually(lambda: nodes[0].count("getStatus") >= asked + 3 and told)
        decided.set()
        await write

    (reason,) = told
    assert reason.startswith("no quorum: 1 of 3 nodes answers")


async def test_node_that_can_only_be_asked_behind_a_call_is_not_called_silent(nodes, survivor, decided):
    """It takes no other connection, so its silence says nothing."""
    survivor.connections_max = 1
    endpoints = [node.endpoint for node in nodes]
    async with KvorumClient(endpoints, timeout_s=60.0, attempt_timeout_s=60.0) as client:
        write = asyncio.create_task(client.set(b"k", b"v"))
        await eventually(lambda: survivor.count("setKey"))
        while (survey := await client.caller.nodes.look()).answers:
            await asyncio.sleep(0.01)
        assert survey.fault is None
        decided.set()
        await write


async def test_set_refused_begins_no_attempt_without_time_for_an_answer(nodes):
    """The silence of such an attempt would make a certain refusal an unknown outcome."""
    nodes[0].on("setKey", {"success": False, "error": "no leader", "error_code": "UNAVAILABLE"})
    twin = Random(1)
    pauses_s = sum(Backoff().pause(count, twin) for count in range(1, 7))
    # Without the rule an attempt would follow the last pause.
    async with KvorumClient([nodes[0].endpoint], timeout_s=pauses_s + 0.04, random=Random(1)) as client:
        with pytest.raises(UnavailableError):
            await client.set(b"k", b"v")

    assert min(request.deadline_ms for name, request in nodes[0].calls if name == "setKey") > 60


async def test_set_unknown_without_a_quorum_says_both(nodes, survivor):
    """A write that was given to a leader which then lost its quorum may have been done."""
    refusal = {"success": False, "error": "no leader", "error_code": "UNAVAILABLE"}
    survivor.on("setKey", [{"success": False, "error": "undecided", "error_code": "TIMEOUT"}, refusal])
    async with KvorumClient([node.endpoint for node in nodes], timeout_s=0.5) as client:
        with pytest.raises(OutcomeUnknownError, match="may have been done: no quorum: 1 of 3 nodes answers"):
            await client.set(b"k", b"v")
