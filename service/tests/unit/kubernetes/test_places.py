"""Fault tolerance by machines and zones: the count, where it comes from, and who is told."""

from __future__ import annotations

from dataclasses import replace
from itertools import combinations, product
from types import SimpleNamespace

import pytest

from kvorum.core.cluster import Configuration
from kvorum.kubernetes._places import REREAD_S, Places
from kvorum.status.placement import describe_placement, find_placement, find_spread, problems
from kvorum.status.survey import Survey
from tests.unit.kubernetes.conftest import POD, FakeConsensus, place


def spread_of(letters):
    """A letter is the machine of a voter. A capital is a voter that is down."""
    up = [voter for voter, letter in enumerate(letters) if letter.islower()]
    return find_spread(dict(enumerate(letters.lower())), up, len(letters) // 2 + 1)


@pytest.mark.parametrize(
    ("letters", "survives", "critical"),
    [
        ("abc", 1, ""),
        ("aab", 0, "a"),
        ("aaB", 0, "a"),
        ("abC", 0, ""),
        ("aaa", 0, ""),
        ("a", 0, ""),
        ("aabc", 0, "a"),
        ("aabbc", 1, ""),
        ("aabbC", 0, "ab"),
        ("abcde", 2, ""),
    ],
)
def test_usual_placements(letters, survives, critical):
    """A machine is critical only if voters share it, and the cluster has another machine."""
    spread = spread_of(letters)
    assert (spread["survives"], spread["critical"]) == (survives, list(critical))


@pytest.mark.slow
def test_the_count_agrees_with_trying_every_failure():
    """Five voters in every placement, of which some may be down."""
    for letters in map("".join, product("abcdeA", repeat=5)):
        losses = (lost for size in range(4) for lost in combinations("abcde", size))
        fatal = next(lost for lost in losses if sum(each not in ("A", *lost) for each in letters) < 3)
        assert (spread_of(letters) or {"survives": -1})["survives"] == len(fatal) - 1, letters


def test_status_believes_the_node_that_hears_most_voters():
    """The first node does not know the places, and the second has a broken link."""
    views = [{}, *({"placement": {"machine": spread_of(each)}} for each in ("abC", "abc"))]
    pages = [{"kubernetes": view} for view in views]
    assert [*describe_placement(find_placement(pages))] == ["fault tolerance: 1 of 3 machines may fail"]


@pytest.fixture
def node(server, api):
    """A leader among three voters, each on a machine of its own."""
    node = SimpleNamespace(now=0.0, consensus=FakeConsensus(2))
    node.consensus.may_serve = True
    places = Places(POD, node.consensus, lambda: node.now)
    for ordinal, machine in enumerate("abc"):
        place(server, node.consensus, ordinal, machine)

    async def look(after_s=0.0):
        node.now += after_s
        await places.read(api)
        placement = places.placement()
        risks = problems(Survey([{"node_id": 2, "kubernetes": {"placement": placement}}]))
        lines = [line.removeprefix("fault tolerance: ") for line in describe_placement(placement)]
        return lines + [risk.text.partition(". ")[0] for risk in risks]

    node.look = look
    return node


async def test_a_pod_that_moves_beside_another_is_a_problem(node, server):
    """A pod is read again when its member restarts, and not in every round."""
    assert await node.look() == await node.look(1) == ["1 of 3 machines may fail"]
    assert len(server.requests) == 3

    place(server, node.consensus, 1, "a", process=2)
    assert await node.look() == ["0 of 2 machines may fail", "nodes 0 and 1 share the machine a"]


async def test_voters_on_a_single_machine_are_a_problem(node, server):
    """Kubernetes may have further machines."""
    for ordinal in range(3):
        place(server, node.consensus, ordinal, "a")
    note = "all running voters share the machine a, so the cluster stops with it"
    assert await node.look() == [note, "all voters share the machine a"]


async def test_learners_and_voters_that_are_down_add_nothing(node, server):
    """A voter is down without a link, or after a long silence."""
    node.consensus.members = Configuration.of(replace(POD.member(each), voter=each < 3) for each in range(4))
    place(server, node.consensus, 3, "d")
    assert await node.look() == ["1 of 3 machines may fail"]
    del node.consensus.contacts.greetings[0]
    assert await node.look() == ["0 of 2 machines may fail"]
    node.consensus.contacts.heard(1, -100)
    assert await node.look() == []


async def test_without_the_api_a_place_counts_until_its_member_restarts(node, server):
    """An unknown place gives no figure, rather than a wrong one."""
    await node.look()
    server.trouble["*"] = 503
    assert await node.look(REREAD_S) == ["1 of 3 machines may fail"]
    place(server, node.consensus, 1, "a", process=2)
    assert await node.look() == []


async def test_zones_count_once_all_pods_name_theirs(node, server):
    """Voters on three machines may still share a zone."""
    for ordinal, zone in enumerate(["east", "east", "west"]):
        assert await node.look(REREAD_S) == ["1 of 3 machines may fail"]
        place(server, node.consensus, ordinal, "abc"[ordinal], zone)
    assert (await node.look(REREAD_S))[1:] == ["0 of 2 zones may fail", "nodes 0 and 1 share the zone east"]
