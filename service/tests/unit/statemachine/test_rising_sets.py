"""Identified sets take a short way, on which their sessions are brought up to date later: nobody can tell."""

from __future__ import annotations

import random

import pytest

from kvorum.core.errors import WriteStalledError
from kvorum.core.operations import Fence
from kvorum.statemachine.commits.group import ApplyGroup
from kvorum.statemachine.sessions.journal import JournalBounds, Session
from tests.unit.statemachine.session_model import A, B, C, D, identified_entry, maintenance_entry, operation_of


def entries_of(make_store, chance):
    """Mostly sets with rising ids. Between them are repeats, gaps, late ids, other writes, fences and evictions."""
    highest = dict.fromkeys((A, B, C, D), 0)
    entries = [make_store.entry_of(1, make_store.RISE)]
    for index in range(2, 250):
        client, draw = chance.choice((A, A, A, B, C, D)), chance.random()
        highest[client] += chance.choice((1, 1, 2))
        request = highest[client] if chance.random() < 0.9 else max(0, highest[client] - chance.randrange(14))
        if draw < 0.02:
            entries.append(maintenance_entry(index, 0, index - chance.randrange(30), chance.randint(2, 6)))
        elif draw < 0.04:
            entries.append(make_store.entry_of(index, Fence(((D, highest[D] + 1), (client, request)))))
        else:
            operation = operation_of(chance.randrange(4) if draw < 0.12 else 0)
            entries.append(identified_entry(index, client, request, operation, index))
    return entries


def history(make_store, seed):
    """Outcomes and all rows after each group, with refused writes and restarts between the groups."""
    chance = random.Random(seed)
    entries = entries_of(make_store, chance)
    store, seen = make_store(bounds=JournalBounds(chance.randint(3, 4), chance.choice((20, 90)))), []
    while group := entries[store.executor.applied_index :][: chance.randint(1, 9)]:
        if chance.random() < 0.1:
            store.engine.stalled = True
            with pytest.raises(WriteStalledError):
                store.executor.apply_group(group)
            store.engine.stalled = False
            continue
        seen.append((store.executor.apply_group(group), list(store.engine.iterate(b"", b"\xff"))))
        if chance.random() < 0.2:
            seen.append(store.executor.oldest_session_ms)
        if chance.random() < 0.03:
            store.reopen()
    return seen


@pytest.mark.parametrize("seed", range(6))
def test_short_way_leaves_the_outcomes_and_rows_of_the_general_way(make_store, monkeypatch, seed):
    """Byte for byte, the journal included."""
    monkeypatch.setattr("kvorum.statemachine.sessions.journal.OUTCOMES_KEPT", 4)
    short = history(make_store, seed)

    monkeypatch.setattr(ApplyGroup, "_stage_identified", lambda _group, _entries: None)

    assert history(make_store, seed) == short


def test_rising_sets_are_not_noted_one_by_one(store, monkeypatch):
    """Only the first set of a client looks at its session. The others are remembered and forgotten all the same."""
    store.executor.apply_group([identified_entry(1, A, 1, operation_of(0))])
    monkeypatch.delattr(Session, "note")

    store.executor.apply_group([identified_entry(index, A, index, operation_of(0)) for index in range(2, 101)])
    store.executor.apply_group([identified_entry(index, A, index, operation_of(0)) for index in range(101, 201)])
    forgotten, oldest = store.executor.apply_group(
        [identified_entry(201, A, 72, operation_of(0)), identified_entry(202, A, 73, operation_of(0))]
    )

    assert ("OUTCOME_FORGOTTEN", 73) == (forgotten.code, oldest.version)
