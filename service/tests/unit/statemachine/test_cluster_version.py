"""The cluster version in the store: exact for every entry, durable, in snapshots, and refused if it is too new."""

from __future__ import annotations

import pytest

from kvorum.core.cluster import Configuration, Member
from kvorum.core.cluster_version import BASE, BOUNDED_WORK, NEWEST, encode_version
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.errors import LocalError, RemoteError, StartupError
from kvorum.core.snapshot import Manifest
from kvorum.statemachine.commits.group import ApplyGroup
from kvorum.statemachine.rows.layout import CLUSTER_VERSION_KEY, FORMAT_2, FORMAT_3, FORMAT_KEY
from kvorum.statemachine.upkeep.transfer import Export, Import
from kvorum_sim.memory_engine import MemoryEngine


def rise_to(version, index):
    return Entry.create(index, 1, EntryKind.CLUSTER_VERSION, 0, encode_version(version))


@pytest.mark.parametrize("size", range(1, 6))
def test_every_entry_behind_the_rise_follows_the_new_rule_however_the_log_is_grouped(store, monkeypatch, size):
    """Group borders differ between nodes; the rule that an entry is applied by may not."""
    seen = {}
    put_rows = ApplyGroup._put_rows

    def watched(group, index, *rest):
        seen[index] = group.cluster_version
        return put_rows(group, index, *rest)

    monkeypatch.setattr(ApplyGroup, "_put_rows", watched)
    entries = store.entries(*[store.set(b"k%d" % number, b"v", b"family") for number in range(5)])
    entries[2] = rise_to(BOUNDED_WORK, 3)
    for begin in range(0, 5, size):
        store.last(store.executor.apply(entries[begin : begin + size]))
    assert seen == {1: BASE, 2: BASE, 4: BOUNDED_WORK, 5: BOUNDED_WORK}


def test_version_survives_a_restart_and_never_falls(store):
    """An entry that was proposed twice changes nothing the second time, nor does an older one."""
    assert (store.executor.cluster_version, store.engine.get(FORMAT_KEY)) == (BASE, FORMAT_2)
    before = store.hash()
    store.executor.apply_group([rise_to(BOUNDED_WORK, 1)])
    store.reopen()
    assert store.executor.cluster_version == BOUNDED_WORK
    # What a release that knows no cluster version looks at first, and refuses.
    assert store.engine.get(FORMAT_KEY) == FORMAT_3
    risen = store.hash()
    assert risen != before
    store.executor.apply_group([rise_to(BASE, 2), rise_to(BOUNDED_WORK, 3)])
    assert (store.executor.cluster_version, store.hash()) == (BOUNDED_WORK, risen)


def test_entry_of_a_version_that_this_release_does_not_know_stops_the_node(store):
    """To go on by the old rules would make another state than that of the other members."""
    with pytest.raises(LocalError, match=f"log entry 1 cannot be applied.*version {NEWEST + 1}.*up to {NEWEST}"):
        store.executor.apply_group([rise_to(NEWEST + 1, 1)])
    assert (store.executor.applied_index, store.executor.cluster_version) == (0, BASE)


def test_store_and_snapshot_of_a_version_that_this_release_does_not_know_are_refused(store):
    """A later release wrote them; the text says so."""
    store.executor.apply_group([rise_to(BOUNDED_WORK, 1)])
    batch = store.engine.batch()
    batch.put(CLUSTER_VERSION_KEY, encode_version(NEWEST + 1))
    store.engine.write(batch)
    with pytest.raises(StartupError, match=f"store cannot be opened.*version {NEWEST + 1}.*up to {NEWEST}"):
        store.reopen()
    with pytest.raises(RemoteError, match=f"snapshot cannot be used.*version {NEWEST + 1}.*up to {NEWEST}"):
        copy_of(store)


def copy_of(store):
    members = Configuration.of([Member(0, "c:1", "p:1")])
    configured = Entry.create(1, 1, EntryKind.CONFIGURATION, 0, members.encode())
    manifest = Manifest(b"c" * 16, store.executor.applied_index, 1, 0, configured)
    engine = MemoryEngine()
    incoming = Import(engine)
    for chunk in Export(store.engine.snapshot(), manifest).chunks():
        for _ in incoming.take(chunk) if chunk is not None else ():
            pass
    return engine


def test_version_travels_in_a_snapshot(make_store, store):
    """Who is filled by it goes on by the same rules."""
    store.executor.apply_group([rise_to(BOUNDED_WORK, 1)])
    copy = make_store(copy_of(store))
    assert (copy.executor.cluster_version, copy.hash()) == (BOUNDED_WORK, store.hash())
