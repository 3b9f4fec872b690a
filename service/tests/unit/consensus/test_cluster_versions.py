"""Who holds the cluster version back, and what the leader makes of it."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

import pytest
import structlog

from kvorum.consensus.upkeep.versions import Versions, age_flaw
from kvorum.core.cluster import Configuration, Member
from kvorum.core.cluster_version import BASE, FLOOR, NEWEST, decode_version
from kvorum.core.entries import EntryKind
from kvorum.core.ports import Greeting

NEW = Greeting(b"c" * 16, b"b" * 16, 1, 101, "node-1:9090", "0.13.0")
OLD = replace(NEW, version="0.12.0", applies=FLOOR, allows=FLOOR)
LATER = replace(NEW, applies=NEWEST + 1, allows=NEWEST + 1)


class Leader:
    """Node 0 of three, the last of them a learner, as far as `Versions` looks at it."""

    def __init__(self, first=NEW, learner=NEW, *, own_max=NEWEST, incarnation=102):
        members = Configuration.of(
            [Member(0, "a", "a", True, 100), Member(1, "b", "b", True, 101), Member(2, "c", "c", False, incarnation)]
        )
        self.node_id = 0
        self.members = members
        self.machine = SimpleNamespace(term=3, last_index=10, configuration=members)
        found = {1: first, 2: learner}
        self.contacts = SimpleNamespace(greetings={peer: said for peer, said in found.items() if said is not None})
        self.applied_index = 10
        self.cluster_version = BASE
        self.proposed = []
        self.versions = Versions(self, self.contacts, self.propose_entry, structlog.get_logger(), own_max=own_max)

    def propose_entry(self, kind, payload):
        assert kind == EntryKind.CLUSTER_VERSION
        self.proposed.append(decode_version(payload))
        self.machine.last_index += 1


def test_version_rises_once_and_nothing_else_changes_meanwhile():
    """While the entry is on its way no member is taken in; a leader of another term begins anew."""
    leader = Leader()
    assert leader.versions.rise()
    assert leader.versions.rise()
    assert leader.proposed == [NEWEST]
    leader.machine.term = 5  # led by others in between: nobody knows what became of the entry
    assert leader.versions.rise()
    assert leader.proposed == [NEWEST, NEWEST]
    leader.applied_index, leader.cluster_version = 12, NEWEST
    assert not leader.versions.rise()
    assert leader.versions.held_back_by() == {}


@pytest.mark.parametrize(
    ("leader", "holder", "why"),
    [
        (Leader(OLD), 1, f"it runs release 0.12.0, which knows up to {FLOOR}"),
        (Leader(learner=OLD), 2, f"it runs release 0.12.0, which knows up to {FLOOR}"),
        (Leader(learner=OLD, incarnation=0), 2, f"it runs release 0.12.0, which knows up to {FLOOR}"),
        (Leader(None), 1, "it does not answer, or its peers refuse it"),
        (Leader(replace(NEW, allows=FLOOR)), 1, "its cluster.version_max"),
        (Leader(own_max=FLOOR), 0, "its cluster.version_max"),
    ],
)
def test_one_member_holds_the_version_back_and_is_named(leader, holder, why):
    """Voter or learner, older, silent, or told to by its operator. None holds it below the floor."""
    assert leader.versions.rise()
    leader.applied_index, leader.cluster_version = 11, FLOOR
    assert not leader.versions.rise()
    assert leader.proposed == [FLOOR]
    assert leader.versions.held_back_by() == {holder: why}


@pytest.mark.parametrize("leader", [Leader(learner=None, incarnation=0), Leader(LATER, LATER)])
def test_open_seats_and_later_releases_hold_nothing_back(leader):
    """An open seat has no data to apply anything to; a later release knows what this one knows."""
    assert leader.versions.held_back_by() == {}
    assert leader.versions.rise()
    assert leader.proposed == [NEWEST]


@pytest.mark.parametrize(
    ("own", "theirs", "is_refused"),
    [
        ("0.13.0", "0.12.0", False),
        ("0.13.2", "0.12.1", False),
        ("0.13.0", "0.14.0", False),
        ("0.13.0", "1.0.0", False),
        ("0.13.0", "0.11.9", True),
        ("0.13.0", "0.2.0", True),
        ("0.13.0", "", True),
        ("0.14.0.dev1", "0.12.0", True),
    ],
)
def test_peer_before_the_previous_release_is_too_old(own, theirs, is_refused, monkeypatch):
    """The rule follows the release's own number, and compares numbers, not text."""
    monkeypatch.setattr("kvorum.consensus.upkeep.versions.__version__", own)
    assert (age_flaw(replace(NEW, version=theirs)) is not None) == is_refused
