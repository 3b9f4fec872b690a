"""Which changes would give up the last sound copy."""

import pytest

from kvorum.cluster.changes import Action, Change, Facts, plan
from kvorum.cluster.copies import KEEP_THE_DIRECTORY, Copies, Differences
from kvorum.core.cluster import Configuration, Member

VOTERS = (0, 1, 2)


def copies(*, answering=VOTERS, damaged=(), outvoted=(), disputes=()):
    return Copies.of(answering, damaged, Differences(frozenset(outvoted), disputes))


@pytest.mark.parametrize(
    ("known", "remaining", "words"),
    [
        (copies(), [0], None),
        (copies(damaged=[0]), [0, 1], None),
        (copies(damaged=[0]), [0], "rebuild 0"),
        (copies(damaged=[1], outvoted=[2]), [1, 2], "nodes 1, 2"),
        (copies(damaged=VOTERS), [0, 1], "No voter is sound"),
        (copies(damaged=VOTERS), [*VOTERS, 3], None),
        (copies(damaged=[0], answering=[0, 2]), [0, 1], "rebuild 0"),
        (copies(damaged=[0, 2], answering=[0, 2]), [0, 2], "First start node 1"),
        (copies(answering=[2]), [0, 1], "has answered"),
        (copies(disputes=[[0, 1], [2]]), [1, 2], None),
        (copies(disputes=[[0, 1], [2]]), [0, 1], None),
        (copies(disputes=[[0, 1], [2]]), [2], "the data of nodes 0, 1"),
        (copies(disputes=[[0], [1], [2]]), [0, 1], "the data of node 2"),
        (copies(disputes=[[0], [3]]), [0, 1], None),
    ],
)
def test_a_sound_copy_must_remain(known, remaining, words):
    """A silent voter may be damaged. Without a majority, each largest group may be right. Node 3 does not vote."""
    flaw = known.flaw(VOTERS, remaining)
    assert flaw is None if words is None else words in flaw


def test_removal_must_not_decide_a_tie():
    """Two against two. With a fifth voter, the remaining pair is still no majority."""
    known = copies(answering=range(5), disputes=[[0, 1], [2, 3]])
    assert "the data of nodes 2, 3" in known.flaw([0, 1, 2, 3], [0, 1, 2])
    assert known.flaw([0, 1, 2, 3, 4], [0, 1, 2, 4]) is None


@pytest.mark.parametrize("force", [False, True])
@pytest.mark.parametrize("action", [Action.REMOVE, Action.REPLACE])
def test_only_force_gives_up_the_last_sound_node(action, force):
    """That node is down, and the other two have a quorum."""
    members = Configuration.of(Member(n, f"n{n}:1", f"n{n}:2", incarnation=1) for n in VOTERS)
    facts = Facts(0, 9, {}, frozenset({0, 1}), copies(answering=[0, 1], damaged=[0], outvoted=[1]))
    found = plan(members, Change(action, 2, force=force), facts)
    assert (found.ok, found.following is not None, "member rebuild 0" in found.text) == (force, force, not force)
    assert (KEEP_THE_DIRECTORY in found.text) == force


def test_sound_leader_is_not_told_to_move_to_a_damaged_node():
    """That move would fail."""
    members = Configuration.of(Member(n, f"n{n}:1", f"n{n}:2", incarnation=1) for n in VOTERS)
    facts = Facts(0, 9, {}, frozenset(VOTERS), copies(damaged=[1, 2]))
    assert "member rebuild 1" in plan(members, Change(Action.REPLACE, 0), facts).text
