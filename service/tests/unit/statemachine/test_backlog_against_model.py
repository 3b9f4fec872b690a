"""
However far deletion lags, the store behaves like one whose keys vanish the moment that the clock reaches them.

But a write that relies on such a key waits until watchers can know of its end, and of every end before it.
"""

from __future__ import annotations

import random

import pytest

from kvorum.core.errors import ErrorCode, RequestRefusedError
from kvorum.core.expiry import CLOCK_STEP_MS, Expiry
from kvorum.core.operations import Applied, KeyRange, Mutation, MutationKind, bound
from kvorum.statemachine.commits import ran_out
from kvorum.statemachine.expiry import blanks, expiry
from kvorum.statemachine.expiry.overdue import NOT_YET
from kvorum.statemachine.rows.layout import pack_u64

KEYS = [b"k%02d" % number for number in range(24)]
TTLS_MS = (1000, 2000, 6000)
KINDS = MutationKind


def number(count):
    return count.to_bytes(8, "little")


class Model:
    """Counters with deadlines, and what could be seen at each version."""

    def __init__(self, version):
        self.clock_ms, self.values, self.deadlines = 0, {}, {}
        self.seen = {version: {}}
        self.expired = {}
        """The deadline of each key that has expired, and was not written since."""

    def expire(self, clock_ms):
        self.clock_ms = clock_ms
        for key, deadline in [*self.deadlines.items()]:
            if deadline <= clock_ms:
                self.write(key, None)
                self.expired[key] = deadline

    def write(self, key, value, deadline=None):
        self.expired.pop(key, None)
        for known, new in ((self.values, value), (self.deadlines, deadline)):
            known.pop(key, None)
            if new is not None:
                known[key] = new

    def do(self, kind, key, deadline):
        """Carry out one operation; what it answers."""
        found = self.values.get(key)
        if kind == KINDS.INCREMENT:
            self.write(key, (found or 0) + 1, deadline if found is None else self.deadlines.get(key))
            return Applied(numbers=(self.values[key],))
        if kind == KINDS.EXPIRE:
            if found:
                self.write(key, found, deadline)
        elif kind == KINDS.ADD:
            self.write(key, (found or 0) + 1)
        else:
            self.write(key, 1 if kind == KINDS.SET else None, deadline)
        return Applied(existed=int(found is not None and kind in (KINDS.EXPIRE, KINDS.REMOVE)))


class Play:
    """Random entries for a store and its model."""

    def __init__(self, store, seed):
        self.store, self.chance, self.log, self.outcomes = store, random.Random(seed), [], []
        self.apply(store.RISE)
        self.model = Model(1)
        self.conflicts = self.waits = 0

    def apply(self, operation):
        self.log.append(operation)
        self.outcomes.append(self.store.one(operation))
        return self.outcomes[-1]

    def step(self):
        """A transaction follows each move of the clock, because it may have read just before."""
        chosen = self.chance.choices((self.fill, self.tick, self.write, self.transact), (2, 4, 5, 2))[0]
        for action in (chosen, self.transact) if chosen == self.tick else (chosen,):
            action()
            self.model.seen[self.store.executor.applied_index] = dict(self.model.values)

    def deadline(self, key):
        """The store's own, which the model takes over if it is as far away as it may be."""
        deadline = int.from_bytes(self.store.engine.get(expiry.EXPIRES_PREFIX + bytes(4) + key), "big")
        assert deadline - self.model.clock_ms in {ttl + late for ttl in TTLS_MS for late in (0, CLOCK_STEP_MS)}
        return deadline

    def watched(self):
        """The keys that a watcher has."""
        return {key for key, _ in self.store.scan(with_expired=True).pairs}

    def is_unheard(self, keys):
        """Whether a watcher still has a key that has expired no later than one of these."""
        expired = self.model.expired
        latest = max(expired.get(key, 0) for key in keys)
        return any(expired[key] <= latest for key in self.watched() & expired.keys())

    def has_waited(self, outcome, *, is_unheard):
        """A write may also wait for a deadline whose other keys were written anew."""
        self.waits += is_unheard
        if outcome == NOT_YET:
            assert is_unheard or self.store.executor.lifetimes.divided.rows
            return True
        assert not is_unheard
        return False

    def fill(self):
        keys, ttl_ms = self.chance.sample(KEYS, self.chance.choice((2, 2, 14))), self.chance.choice(TTLS_MS)
        self.apply(self.store.commit(0, *(bound(self.store.set(key, number(1)), ttl_ms=ttl_ms) for key in keys)))
        for key in keys:
            self.model.write(key, 1, self.deadline(key))

    def tick(self):
        clock_ms = self.model.clock_ms + self.chance.choice((0, 300, 1600))
        self.apply(Expiry(clock_ms, tidy_from=self.chance.choice((None, None, b""))))
        self.model.expire(clock_ms)

    def write(self):
        kind = self.chance.choice((KINDS.SET, KINDS.DELETE, KINDS.ADD, KINDS.INCREMENT, KINDS.EXPIRE, KINDS.REMOVE))
        key = self.chance.choice(KEYS)
        mutation = Mutation(kind, b"", key, number(1) if kind in (KINDS.SET, KINDS.ADD, KINDS.INCREMENT) else b"")
        is_timed = kind in (KINDS.SET, KINDS.INCREMENT, KINDS.EXPIRE) and self.chance.random() < 0.7
        exists = key in self.model.values
        is_unheard = kind in (KINDS.ADD, KINDS.INCREMENT) and self.is_unheard([key])
        outcome = self.apply(self.store.commit(0, bound(mutation, ttl_ms=TTLS_MS[0]) if is_timed else mutation))
        if self.has_waited(outcome, is_unheard=is_unheard):
            return
        gets_deadline = is_timed and {KINDS.INCREMENT: not exists, KINDS.EXPIRE: exists}.get(kind, True)
        assert outcome == self.model.do(kind, key, self.deadline(key) if gets_deadline else None)

    def transact(self):
        """It conflicts if what it has seen is gone. If no row of it has changed either, it passes or waits."""
        version = self.chance.choice([*self.model.seen][-4:])
        gone = [key for key in self.model.seen[version] if key not in self.model.values]
        begin = KEYS.index(self.chance.choice(self.chance.choice((gone or KEYS, KEYS))))
        read = KEYS[begin : begin + self.chance.choice((1, 2, 3))]
        reads = self.chance.choice(({"keys": read}, {"ranges": [KeyRange(b"", read[0], read[-1] + b"\1")]}))
        rows = [self.store.engine.get(b"\x01" + bytes(4) + key) for key in read]
        was_written = any(row is not None and row[1:8] > pack_u64(version)[1:] for row in rows)
        has_expired = any(key in self.model.seen[version] and key not in self.model.values for key in read)

        outcome = self.apply(self.store.commit(version, **reads, existing_style=False))

        if was_written or has_expired:
            assert outcome.code == ErrorCode.CONFLICT
        elif not self.has_waited(outcome, is_unheard=self.is_unheard(read)):
            assert outcome == Applied()
        self.conflicts += has_expired and not was_written

    def check(self, version):
        seen = {key: number(value) for key, value in self.model.seen[version].items()}
        assert {key: value for key in KEYS if (value := self.store.executor.read_at(b"", key, version))} == seen
        assert dict(self.store.scan(version, reverse=version % 2 == 0).pairs) == seen


@pytest.fixture(autouse=True)
def _slow_deletion(monkeypatch):
    monkeypatch.setattr(expiry, "DUE_KEYS_MAX", 2)
    monkeypatch.setattr(ran_out, "SLICE_ROWS", 2)
    monkeypatch.setattr(blanks, "RUN_MIN", 2)
    monkeypatch.setattr(blanks, "SLICE_ROWS", 3)


@pytest.mark.parametrize("seed", range(6))
def test_reads_writes_and_conflicts_follow_the_model(store, seed):
    """Also reads of the past, at every version."""
    play = Play(store, seed)
    for _ in range(150):
        play.step()
        assert {key: value for key in KEYS if (value := store.executor.get(b"", key))} == {
            key: number(value) for key, value in play.model.values.items()
        }
        play.check(play.chance.choice([*play.model.seen][-6:]))
    for version in play.model.seen:
        play.check(version)

    assert play.conflicts
    assert play.waits


@pytest.mark.parametrize("seed", range(4))
def test_replica_with_other_groups_and_restarts_decides_alike(make_store, seed):
    """After a restart it may refuse a read of the past, but it never shows an overdue key."""
    play = Play(make_store(), seed)
    for _ in range(150):
        play.step()
    replica, outcomes = make_store(), []
    while len(outcomes) < len(play.log):
        outcomes += replica.group(*play.log[len(outcomes) : len(outcomes) + play.chance.randint(1, 12)])
        if play.chance.random() < 0.4:
            replica.reopen()

    assert outcomes == play.outcomes
    assert replica.hash() == play.store.hash()
    play.store = replica
    for version in play.model.seen:
        try:
            play.check(version)
        except RequestRefusedError as error:
            assert error.refusal.code == ErrorCode.TRANSACTION_TOO_OLD  # noqa: PT017 - only some versions raise
    play.check(replica.executor.applied_index)


def test_keys_of_one_deadline_are_deleted_together_if_an_entry_can_hold_them(store):
    """An entry holds two keys here."""
    store.one(store.RISE)
    for keys, ttl_ms in (([b"a"], 1000), ([b"b", b"c"], 2000), ([b"d", b"e", b"f"], 3000), ([b"g", b"h"], 4000)):
        store.one(store.commit(0, *(bound(store.set(key, b"v"), ttl_ms=ttl_ms) for key in keys)))
    left = []
    for _ in range(5):
        store.one(Expiry(9000))
        left.append(b"".join(key for key, _ in store.scan(with_expired=True).pairs))

    assert left == [b"bcdefgh", b"defgh", b"fgh", b"gh", b""]


def test_rows_of_backlogs_go_with_the_history(store):
    """The one that holds at the watermark stays."""
    store.one(store.RISE)
    store.one(store.commit(0, *(bound(store.set(key, b"v"), ttl_ms=1000) for key in KEYS)))
    store.group(*(Expiry(clock_ms) for clock_ms in (2000, 2001, 2002)))
    store.one(store.commit(0))
    store.raise_watermark(watermark := store.executor.applied_index)
    store.one(Expiry(2003))

    assert len([*store.engine.iterate(expiry.BACKLOG_PREFIX, expiry.BACKLOG_PREFIX_END)]) == 2
    assert store.scan(watermark).pairs == []
