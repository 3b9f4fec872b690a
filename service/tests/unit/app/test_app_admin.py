"""What operators ask is checked on the node that is asked, and outcomes keep their meaning as codes."""

from __future__ import annotations

from typing import Any

import pytest

from kvorum.app.administration.admin import Administration
from kvorum.cluster.changes import Action, Change, Outcome
from kvorum.core.cluster import Configuration, Member
from kvorum.core.errors import ErrorCode, Refusal

MEMBERS = Configuration.of(
    [Member(0, "a:9090", "a:7090", incarnation=5), Member(1, "b:9090", "b:7090", voter=False)],
)


class Consensus:
    """A cluster and its consensus, with a fixed outcome."""

    def __init__(self, outcome: Outcome) -> None:
        self.outcome = outcome
        self.asked: list[tuple[Change, float]] = []
        self.alone = self.removed = self.stopping = False
        self.machine: object | None = object()
        self.members = MEMBERS
        self.leader = 0
        self.standing = self

    async def change(self, change: Change, timeout_s: float) -> Outcome:
        self.asked.append((change, timeout_s))
        return self.outcome

    def gone(self) -> Refusal:
        return Refusal(ErrorCode.UNAVAILABLE, "this node was removed from the cluster; use another one")

    def leader_hint(self) -> tuple[int, str] | None:
        return (0, "a:9090")


def administration(outcome: Outcome) -> tuple[Administration, Consensus]:
    consensus = Consensus(outcome)
    return Administration(consensus, consensus, None), consensus  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("action", "arguments", "said"),
    [
        ("member-add", {}, "client_endpoint is missing"),
        ("member-add", {"client_endpoint": "nowhere"}, "nowhere"),
        ("member-add", {"client_endpoint": "a:1500"}, "give peer_endpoint as well"),
        ("member-add", {"client_endpoint": 7}, "endpoints are texts"),
        ("member-remove", {}, "node_id is missing"),
        ("member-remove", {"node_id": "1"}, "is no number"),
        ("member-remove", {"node_id": 1, "forse": True}, "'forse' is not known"),
        ("member-remove", {"node_id": 1, "force": "yes"}, "force must be true or false"),
        ("leader-move", {"node_id": -1}, "is no number"),
        ("leader-move", {"timeout_s": 0}, "timeout_s must be a number"),
        ("leader-move", {"timeout_s": True}, "timeout_s must be a number"),
        ("log-compact", {"timeout_s": 1e9}, "timeout_s must be a number"),
    ],
)
async def test_administration_bad_arguments_are_refused_without_asking_anybody(
    action: str, arguments: dict[str, Any], said: str
) -> None:
    """The text names what is wrong and what is allowed."""
    asked, consensus = administration(Outcome(ok=True, text="", configuration=MEMBERS))
    refusal = await asked.perform(action, arguments)
    assert isinstance(refusal, Refusal)
    assert refusal.code == ErrorCode.INVALID_ARGUMENT
    assert said in refusal.text
    assert consensus.asked == []


async def test_administration_added_node_gets_its_peer_endpoint_and_tells_its_number() -> None:
    """The peer port follows the client port unless it is given; the number is that of the member at this endpoint."""
    asked, consensus = administration(Outcome(ok=True, text="node 1 is a learner", configuration=MEMBERS))
    answer = await asked.perform("member-add", {"client_endpoint": "B:9090", "timeout_s": 3})
    assert consensus.asked == [(Change(Action.ADD, None, "B:9090", "B:7090"), 3)]
    assert not isinstance(answer, Refusal)
    assert (answer["text"], answer["node_id"]) == ("node 1 is a learner", 1)
    assert [(m["voter"], m["incarnation"]) for m in answer["members"]] == [(True, f"{5:016x}"), (False, None)]


@pytest.mark.parametrize(
    ("configuration", "alone", "code"),
    [
        (MEMBERS, False, ErrorCode.CONFLICT),
        (None, False, ErrorCode.TIMEOUT),
        (None, True, ErrorCode.UNSUPPORTED),
    ],
)
async def test_administration_failures_say_whether_a_leader_judged(
    configuration: Configuration | None, code: str, *, alone: bool
) -> None:
    """A leader's no is certain, after silence the change may still happen, and a node without peers cannot make it."""
    asked, consensus = administration(Outcome(ok=False, text="no", configuration=configuration))
    consensus.standing.alone = alone
    refusal = await asked.perform("member-remove", {"node_id": 1})
    assert isinstance(refusal, Refusal)
    assert (refusal.code, refusal.text) == (code, "no")


@pytest.mark.parametrize(
    ("fields", "said"),
    [({"removed": True}, "was removed from the cluster"), ({"machine": None}, "belongs to no cluster yet")],
)
async def test_administration_of_a_node_outside_the_cluster_refuses_at_once(fields: dict[str, Any], said: str) -> None:
    """It knows neither members nor leader; the code says that nothing was done, so another node can be asked."""
    asked, consensus = administration(Outcome(ok=True, text="", configuration=MEMBERS))
    vars(consensus).update(fields)
    for refusal in (asked.members(), await asked.perform("member-remove", {"node_id": 1})):
        assert isinstance(refusal, Refusal)
        assert refusal.code == ErrorCode.UNAVAILABLE
        assert said in refusal.text
    assert consensus.asked == []


async def test_member_that_the_statefulset_wants_is_removed_only_by_force() -> None:
    """It would come straight back; nobody is asked, and the text says what to do instead."""
    consensus = Consensus(Outcome(ok=True, text="node 1 is removed", configuration=MEMBERS))
    subject = Administration(consensus, consensus, None, lambda node_id: node_id == 1)  # type: ignore[arg-type]
    refused = await subject.perform("member-remove", {"node_id": 1})
    assert isinstance(refused, Refusal)
    assert refused.code == ErrorCode.CONFLICT
    assert "scale the StatefulSet down" in refused.text
    assert not consensus.asked
    assert isinstance(await subject.perform("member-remove", {"node_id": 1, "force": True}), dict)
    assert isinstance(await subject.perform("member-remove", {"node_id": 2}), dict)


@pytest.mark.parametrize(
    ("algorithm", "node_id", "said"),
    [
        ("paxos", 1000, "takes node ids below 1000"),
        ("paxos", None, "takes node ids below 1000"),
        ("paxos", 998, None),
        ("raftos", 3, "keeps the members"),
        ("raft", 1000, None),
    ],
)
async def test_member_that_the_algorithm_cannot_have_is_refused_at_once(
    algorithm: str, node_id: int | None, said: str | None
) -> None:
    """Otherwise it would get a seat, and never start; or the answer would take half a minute."""
    consensus = Consensus(Outcome(ok=True, text="a learner", configuration=MEMBERS))
    consensus.members = Configuration.of([Member(999, "a:9090", "a:7090")])
    subject = Administration(consensus, consensus, None, algorithm=algorithm)  # type: ignore[arg-type]
    answer = await subject.perform("member-add", {"node_id": node_id, "client_endpoint": "c:9090"})
    if said is None:
        assert isinstance(answer, dict)
    else:
        assert isinstance(answer, Refusal)
        assert (answer.code, said in answer.text) == (ErrorCode.UNSUPPORTED, True)
        assert not consensus.asked


async def test_member_with_an_impossible_id_can_be_removed() -> None:
    """An earlier release gave it a seat."""
    consensus = Consensus(Outcome(ok=True, text="node 1000 is removed", configuration=MEMBERS))
    subject = Administration(consensus, consensus, None, algorithm="paxos")  # type: ignore[arg-type]
    assert isinstance(await subject.perform("member-remove", {"node_id": 1000}), dict)
