"""What `kvorum verify` advises when the hashes differ."""

import re

import pytest

from kvorum.cli._minority import Minority
from kvorum.status.survey import Survey


def minority(letters, *, leader=0, marked=(), learners=()):
    """A letter is a node's hash. A node with a dash could not be asked."""
    members = [{"node_id": n, "client_endpoint": f"n{n}:1", "voter": n not in learners} for n in range(len(letters))]
    hashes = {n: letter for n, letter in enumerate(letters) if letter != "-"}
    pages = [{"node_id": n, "term": 1, "leader_id": leader, "members": members} for n in range(len(letters))]
    for n in marked:
        pages[n]["damage"] = {}
    return Minority.of(hashes, Survey(pages))


@pytest.mark.parametrize(
    ("found", "outvoted"),
    [
        (minority("aab"), [2]),
        (minority("aaa-b"), [4]),
        (minority("aab", learners=[2]), [2]),
        (minority("abb", learners=[2]), []),
        (minority("a-b"), []),
        (minority("abc"), []),
        (minority("abb", marked=[2]), []),
    ],
)
def test_only_a_majority_of_the_voters_outvotes(found, outvoted):
    """Otherwise nobody is told to rebuild a node."""
    text = "\n".join(found.advice())
    assert (found.outvoted, "member rebuild" in text, "node 0 leads" in text) == (outvoted, bool(outvoted), True)


def test_outvoted_leader_moves_first_and_is_saved_before_its_rebuild():
    """No scan has acted yet."""
    steps = re.findall(r"kvorum (\w+ \w+)", "\n".join(minority("baa").advice()))
    assert steps == ["leader move", "snapshot save", "member rebuild"]


def test_equal_replicas_need_no_advice_unless_one_is_still_marked():
    """Cron mails every word."""
    assert minority("aaa").advice() == []
    assert "until the next scan" in minority("aaa", marked=[1]).advice()[0]
