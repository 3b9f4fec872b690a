"""
Range reads that jump over deleted keys, against a copy of all keys for each version.

Goal: gaps never change what a read returns. Method: their bounds are set so low that they are found, cut, joined and
forgotten all the time; a seed draws writes of every kind, groups that fail, sweeps, restarts and snapshot installs, and
reads that are begun at any readable version and go on between all of that.
"""

from __future__ import annotations

import random

import pytest

from kvorum.core.cluster import Configuration, Member
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.errors import WriteStalledError
from kvorum.core.maintenance import Maintenance
from kvorum.core.operations import GrantLease, Mutation, MutationKind, RevokeLease, bound
from kvorum.core.snapshot import Manifest
from kvorum.statemachine import executor
from kvorum.statemachine.commits import clearing
from kvorum.statemachine.reads import gaps, ranges
from kvorum.statemachine.reads.ranges import RangeQuery
from kvorum.statemachine.rows.layout import CURRENT, FLAG_TOMBSTONE, HISTORY
from kvorum.statemachine.upkeep import sweep, transfer
from kvorum.statemachine.upkeep.retained import retained_rows
from kvorum.statemachine.upkeep.transfer import Export, Import
from kvorum.storage.rocksdict_engine import RocksdictEngine
from kvorum_sim.memory_engine import MemoryEngine

FAMILIES = [b"", b"", b"f"]
KEYS = sorted([b"", *(bytes([first]) + rest for first in range(20) for rest in (b"", b"\0", b"k"))])
CONFIGURED = Entry.create(1, 1, EntryKind.CONFIGURATION, 1, Configuration((Member(0, "a:1", "a:2", True),)).encode())


class Story:
    """One store, and what it must show at each version."""

    def __init__(self, make_store, new_engine, chance):
        self.chance, self.new_engine = chance, new_engine
        self.store = make_store(new_engine())
        self.twin = make_store()
        """Applies the same log, but knows no gaps and never sweeps."""
        self.twin.executor._gaps.rows = lambda view, begin, end, *_, **__: view.iterate(begin, end)
        for store in (self.store, self.twin):
            store.one(store.RISE)
        self.versions = {0: {}, 1: {}}
        """By version: value and lease of each family and key."""
        self.leases = []
        self.reads = []
        self.reads_with_gaps = 0

    def keys(self):
        """A family and some keys, often neighbours."""
        chance = self.chance
        first, count = chance.randrange(len(KEYS)), chance.choice([1, 1, 2, 8, 30])
        keys = KEYS[first : first + count] if chance.random() < 0.7 else chance.sample(KEYS, count)
        return chance.choice(FAMILIES), keys

    def operation(self, index, state, leases):
        """Any write; the state and the leases become what it makes of them."""
        chance, store = self.chance, self.store
        (family, keys), draw = self.keys(), chance.random()
        if draw < 0.06:
            leases.append(index)
            return GrantLease(1000)
        if draw < 0.12 and leases:
            lease = leases.pop(chance.randrange(len(leases)))
            for at in [at for at, (_, bound_to) in state.items() if bound_to == lease]:
                del state[at]
            return RevokeLease(lease)
        if draw < 0.19:
            begin, end = chance.choice([(min(keys), max(keys) + b"\0"), (b"\x02", b"\x08"), (b"\x10", b"")])
            for at in [at for at in state if at[0] == family and begin <= at[1] < (end or b"\xff")]:
                del state[at]
            return store.commit(0, Mutation(MutationKind.CLEAR_RANGE, family, begin, end))
        if draw < 0.6:
            mutations = [store.delete(key, family) for key in keys]
            for key in keys:
                state.pop((family, key), None)
        else:
            value = b"%d" % index * chance.choice([1, 1, 1100])
            lease = chance.choice(leases) if leases and chance.random() < 0.4 else None
            mutations = [store.set(key, value, family) for key in keys[: chance.choice([1, 3, 30])]]
            state |= {(family, each.key): (value, lease) for each in mutations}
            if lease:
                return store.commit(0, *[bound(each, lease_id=lease) for each in mutations])
        return mutations[0] if len(mutations) == 1 else store.commit(0, *mutations)

    def write(self):
        """A group, with reads between its slices; it may be stalled or dropped."""
        chance, store = self.chance, self.store
        first = store.executor.applied_index + 1
        after, operations = [(self.versions[first - 1], self.leases)], []
        for index in range(first, first + chance.randint(1, 3)):
            after.append((dict(after[-1][0]), list(after[-1][1])))
            operations.append(self.operation(index, *after[-1]))
        store.engine.stalled = chance.random() < 0.1
        try:
            for outcomes in store.executor.apply(store.entries(*operations)):
                if outcomes is None:
                    chance.choice([self.begin_read, self.read_on, self.sweep])()
                    if chance.random() < 0.03:
                        break
        except WriteStalledError:
            pass
        store.engine.stalled = False
        done = store.executor.applied_index - first + 1
        self.versions |= {first - 1 + count: after[count][0] for count in range(done + 1)}
        self.leases = after[done][1]
        self.twin.group(*operations[:done])

    def move_watermark(self, behind=(0, 3, 20)):
        index = self.store.executor.applied_index
        payload = Maintenance(max(0, index - self.chance.choice(behind)), 0, 1000).encode()
        for store in (self.store, self.twin):
            store.executor.apply_group([Entry.create(index + 1, 1, EntryKind.MAINTENANCE, 1, payload)])
        self.versions[index + 1] = self.versions[index]

    def sweep(self):
        sweeper = self.store.executor.sweeper
        if not sweeper.active and sweeper.due():
            sweeper.start()
        for _ in range(self.chance.choice([1, 5, 100])):
            sweeper.step()

    def restart(self):
        self.reads.clear()
        self.store.reopen()

    def install(self):
        """The store is replaced by its own snapshot, and closed."""
        store = self.store
        digest, incoming = store.hash(), Import(engine := self.new_engine())
        manifest = Manifest(b"c" * 16, store.executor.applied_index, 1, 1, CONFIGURED)
        for chunk in filter(None, Export(store.executor.view(), manifest).chunks()):
            list(incoming.take(chunk))
        store.executor.replace(engine)
        store.engine.close()
        store.engine = engine
        assert digest == store.hash()
        assert None not in retained_rows(engine, store.executor.low_watermark)

    def begin_read(self):
        chance, machine = self.chance, self.store.executor
        now = machine.applied_index
        version = chance.choice([None, now, max(machine.low_watermark, now - chance.choice([1, 2, 5, 40]))])
        begin, end = sorted(chance.sample(KEYS, 2)) if chance.random() < 0.6 else (b"", b"\xff")
        query = RangeQuery(
            chance.choice(FAMILIES),
            begin,
            end=end,
            offset=chance.choice([0, 0, 2]),
            limit=chance.choice([0, 1, 5]),
            reverse=chance.random() < 0.5,
        )
        state = self.versions[now if version is None else version]
        pairs = [(key, value) for (family, key), (value, _) in state.items() if family == query.family]
        pairs = sorted((pair for pair in pairs if begin <= pair[0] < end), reverse=query.reverse)
        skipped, pairs = pairs[: query.offset], pairs[query.offset :]
        rest = pairs[query.limit :] if query.limit else []
        expected = (pairs[: query.limit or None], bool(rest), rest[0][0] if rest else None, len(skipped), False)
        self.reads.append((machine.scan(query, version), expected))
        self.reads_with_gaps += bool(machine._gaps._bounds)

    def read_on(self):
        for read in list(self.reads):
            for _ in range(self.chance.choice([0, 1, 3, 1000])):
                if not isinstance(result := next(read[0]), int):
                    assert read[1] == result
                    self.reads.remove(read)
                    break

    def check_gaps(self):
        """No gap holds a key with a value, none touches another, all marks lie in one, and no clear went otherwise."""
        known = self.store.executor._gaps
        known._take_pending()
        assert known._bounds == sorted(set(known._bounds))
        assert known._marks == sorted(set(known._marks))
        spans = list(zip(known._bounds[::2], known._bounds[1::2], strict=True))
        assert all(any(begin <= mark < end for begin, end in spans) for mark in known._marks)
        assert all(row[0] == FLAG_TOMBSTONE for span in spans for _, row in self.store.engine.iterate(*span))
        assert self.twin.hash() == self.store.hash()
        assert gaps._size(known._bounds + known._marks) <= gaps.GAPS_BYTES_MAX

    def run(self, steps):
        actions = {self.write: 30, self.begin_read: 30, self.read_on: 20, self.move_watermark: 2, self.sweep: 4}
        actions |= {self.check_gaps: 1, self.restart: 0.5, self.install: 0.5}
        for action in self.chance.choices(list(actions), list(actions.values()), k=steps):
            action()
        while self.reads:
            self.read_on()
        self.move_watermark([0])
        while (sweeper := self.store.executor.sweeper).active or sweeper.due():
            self.sweep()
        engine = self.store.engine
        assert None not in retained_rows(engine, self.store.executor.low_watermark), "the sweep has left garbage"
        alive = sum(row[0] != FLAG_TOMBSTONE for _, row in engine.iterate(CURRENT, HISTORY))
        assert alive == len(self.versions[self.store.executor.applied_index])
        engine.close()


def lower_bounds(monkeypatch, chance):
    for module, name, values in [
        (gaps, "RUN_MIN", [1, 2, 4]),
        (gaps, "JUMP_ROWS", [1]),
        (gaps, "SLICE_ROWS", [2, 3, 100]),
        (gaps, "PENDING_BYTES_MAX", [1, 300, 100_000]),
        (gaps, "LEAD_SPACING", [1, 5]),
        (gaps, "LEADS_MIN", [1, 4, 1000]),
        (gaps, "LEAD_ROWS", [1, 20]),
        (gaps, "GAPS_BYTES_MAX", [1000, 100_000]),
        (gaps, "DELETED_BYTES_MAX", [3000, 100_000]),
        (ranges, "SLICE_ROWS", [1, 64]),
        (executor, "SLICE_WORK", [2]),
        (clearing, "TOMBSTONES_MAX", [2, 1000]),
        (clearing, "TOMBSTONES_PASSED_MAX", [2, 10, 1000]),
        (clearing, "GARBAGE_PASSED_MAX", [0, 1000]),
        (sweep, "STEP_ROWS", [2, 40]),
        (sweep, "MANY_ROWS", [1]),
        (sweep, "KEY_ROWS", [0, 16]),
        (sweep, "BEGINS_BYTES_MAX", [100, 100_000]),
        (transfer, "CHUNK_ROWS_MAX", [3, 1000]),
    ]:
        monkeypatch.setattr(module, name, chance.choice(values))


@pytest.mark.extended(after=6)
@pytest.mark.slow
@pytest.mark.essential(cases=3)
@pytest.mark.parametrize("seed", range(24))
def test_reads_are_right_whatever_happens_to_the_gaps(make_store, monkeypatch, seed):
    """Each read returns the keys of its version, and the sweep leaves no garbage."""
    chance = random.Random(seed)
    lower_bounds(monkeypatch, chance)
    story = Story(make_store, MemoryEngine, chance)
    story.run(600)
    assert story.reads_with_gaps > 0


@pytest.mark.parametrize("seed", range(100, 103))
def test_reads_are_right_with_the_iterators_of_rocksdb(make_store, monkeypatch, tmp_path_factory, seed):
    """The same on the real engine, whose view is one iterator, and which is closed after an install."""
    chance = random.Random(seed)
    lower_bounds(monkeypatch, chance)
    Story(make_store, lambda: RocksdictEngine.open(tmp_path_factory.mktemp("store")), chance).run(600)
