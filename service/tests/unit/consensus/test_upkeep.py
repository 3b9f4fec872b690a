"""When a store on RocksDB is swept and compacted: by garbage, by time, for lack of space, and on demand."""

from __future__ import annotations

import random
import time

import pytest

from kvorum.consensus.base.settings import RetentionSettings
from kvorum.consensus.upkeep import upkeep
from kvorum.consensus.upkeep.upkeep import Upkeep
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.maintenance import Maintenance
from kvorum.core.operations import Mutation, MutationKind
from kvorum.space.plan import Plan
from kvorum.space.usage import Fullness
from kvorum.space.watch import Endless
from kvorum.statemachine.rows.layout import SWEEP_KEY
from kvorum.storage.rocksdict_engine import RocksdictEngine
from tests.unit.statemachine.conftest import Store

KEYS = 8000
HOUR_S = 3600
PEAK = 25
SMALL_VALUE = 500


class Node(Store):
    """A store of 16 MB that counts as large, whose watermark passes each write at once."""

    def __init__(self, path, value_bytes=1000):
        self.space, self.entries_per_s = Endless(), 0
        super().__init__(RocksdictEngine.open(path))
        self.path, self.chance, self.now, self.flushes = path, random.Random(1), 0.0, 0
        self.reopen()
        self.one(self.RISE)
        self.overwrite(range(KEYS), value_bytes)
        self.upkeep.reclaim()
        self.settle()

    def reopen(self):
        super().reopen()
        self.upkeep = Upkeep(self.executor, RetentionSettings(), lambda: self.now, self.flush, self.space)

    def restart(self):
        self.engine.close()
        self.engine = RocksdictEngine.open(self.path)
        self.reopen()

    def flush(self):
        self.flushes += 1
        self.engine.flush()
        return True

    def overwrite(self, numbers, size=1000):
        self.write([self.set(b"k%05d" % number, self.chance.randbytes(size)) for number in numbers])

    def write(self, mutations):
        for first in range(0, len(mutations), 500):
            assert self.code(self.commit(0, *mutations[first : first + 500])) is None
        index = self.executor.applied_index
        entry = Entry.create(index + 1, 1, EntryKind.MAINTENANCE, 1, Maintenance(index, 0, 9).encode())
        self.executor.apply_group([entry])

    def settle(self):
        """Let upkeep do all that is due; returns how many sweeps that were."""
        before, end, quiet = self.upkeep.sweeps_total, time.monotonic() + 50, 0
        while quiet < 2:
            assert time.monotonic() < end
            self.pass_second()
            quiet = 0 if self.upkeep.working or self.upkeep.is_reclaiming else quiet + 1
            if self.engine.files().compacting:
                time.sleep(0.005)
        return self.upkeep.sweeps_total - before

    def pass_second(self):
        self.fill_to(self.executor.applied_index + self.entries_per_s)
        self.now += upkeep.LOOK_S
        self.upkeep.tick(self.now)

    def set_load(self, entries_per_s):
        """It lasts for the 20 s within which a node notices a change; returns how many sweeps followed."""
        before, self.entries_per_s = self.upkeep.sweeps_total, entries_per_s
        for _ in range(20):
            self.pass_second()
        self.settle()
        return self.upkeep.sweeps_total - before

    def rest(self, seconds):
        self.engine._compactor._done_at -= seconds

    def holds(self, value):
        return any(value[100:164] in file.read_bytes() for file in self.path.glob("*.sst"))


@pytest.fixture
def node(tmp_path, monkeypatch):
    monkeypatch.setattr(upkeep, "SMALL_BYTES", 1_000_000)
    made = Node(tmp_path)
    yield made
    made.engine.close()


@pytest.fixture
def busy(tmp_path, monkeypatch):
    """A node of small values at its peak, which begins at a hundredth of the real rate."""
    monkeypatch.setattr(upkeep, "SMALL_BYTES", 1_000_000)
    monkeypatch.setattr(upkeep, "PEAK_ENTRIES_PER_S", PEAK)
    made = Node(tmp_path, SMALL_VALUE)
    made.set_load(PEAK)
    yield made
    made.engine.close()


def gather_garbage(node):
    """More than a third of the store, which is left alone; returns one of the old values."""
    value = node.executor.get(b"", b"k00007")
    node.overwrite(range(KEYS * 6 // 10), SMALL_VALUE)
    node.engine.flush()
    node.rest(60)
    assert node.settle() == 0
    assert node.upkeep.garbage_bytes > node.engine.files().bytes / 3
    return value


@pytest.mark.slow
def test_one_changing_value_has_nothing_rewritten_for_hours_and_is_erased_within_a_day(node):
    """Afterwards a store without garbage is left alone."""
    value = node.executor.get(b"", b"k00007")
    compacted = node.engine.statistics().compacted_bytes
    for _ in range(23):
        node.overwrite([7])
        node.rest(HOUR_S)
        assert node.settle() == 0
    assert node.engine.statistics().compacted_bytes == compacted
    assert node.holds(value)

    node.rest(HOUR_S)

    assert node.settle() == 1
    assert not node.holds(value)
    node.rest(100 * HOUR_S)
    assert node.settle() == 0


def test_small_store_is_erased_once_per_retention(node, monkeypatch):
    """That costs next to nothing."""
    monkeypatch.setattr(upkeep, "SMALL_BYTES", 64_000_000)
    value = node.executor.get(b"", b"k00007")
    node.write([node.delete(b"k00007")])
    assert node.settle() == 0
    node.rest(300)

    assert node.settle() == 1
    assert not node.holds(value)


@pytest.mark.slow
def test_new_keys_are_no_garbage(node):
    """A bulk load is not rewritten."""
    for first in range(KEYS, 3 * KEYS, 2000):
        node.overwrite(range(first, first + 2000))
        assert node.settle() == 0
    assert node.upkeep.garbage_bytes < 0.03 * node.engine.files().bytes


@pytest.mark.slow
def test_overwrites_keep_the_store_within_its_bound_and_cost_by_what_was_written(node):
    """Also in processes that each live for a fraction of a round."""
    compact, largest, sweeps = node.engine.files().bytes, 0, 0
    for _ in range(30):
        node.overwrite(node.chance.sample(range(KEYS), 400))
        node.restart()
        largest = max(largest, node.engine.files().bytes)
        sweeps += node.settle()

    assert largest <= 1.5 * compact
    assert 3 <= sweeps <= 6  # one and a half times the store was written


def test_store_that_was_just_rewritten_waits_for_more_garbage(node):
    """Until it has rested by its size."""
    files = node.upkeep.files
    node.upkeep.files = lambda: files()._replace(rested_s=1.0)
    node.overwrite(range(KEYS * 29 // 100))
    assert node.settle() == 0
    node.upkeep.files = files
    node.rest(2)

    assert node.settle() == 1


@pytest.mark.slow
def test_store_at_the_peak_grows_to_twice_its_size_before_it_is_rewritten(busy):
    """Each byte of garbage then costs one byte of rewriting."""
    compact, largest, sweeps = busy.engine.files().bytes, 0, 0
    for _ in range(25):
        busy.overwrite(busy.chance.sample(range(KEYS), KEYS // 10), SMALL_VALUE)
        busy.engine.flush()
        largest = max(largest, busy.engine.files().bytes)
        sweeps += busy.settle()

    assert largest <= 2.2 * compact  # the last step adds a tenth
    assert sweeps == 2  # two and a half times the store was written


@pytest.mark.slow
@pytest.mark.parametrize("entries_per_s", [0, PEAK * 8 // 10], ids=["ends", "eases"])
def test_garbage_of_the_peak_goes_when_the_load_falls(busy, entries_per_s):
    """No further write is needed for that."""
    compact = busy.engine.files().bytes
    gather_garbage(busy)

    assert busy.set_load(entries_per_s) == 1
    assert busy.engine.files().bytes < 1.1 * compact


@pytest.mark.slow
def test_garbage_of_the_peak_goes_when_the_node_closes(busy):
    """A program may end right after its writes."""
    value = gather_garbage(busy)

    busy.upkeep.finish(1.0)
    busy.settle()

    assert not busy.holds(value)


@pytest.mark.slow
@pytest.mark.parametrize("near", ["quota", "full volume"])
def test_garbage_of_the_peak_goes_when_the_store_lacks_the_room_to_double(busy, near):
    """Although the garbage is less than half of the room."""
    gather_garbage(busy)
    size = busy.engine.files().bytes
    busy.space.plan = Plan(store_may_grow_bytes=1.1 * size)
    assert busy.settle() == 0

    if near == "quota":
        busy.space.plan = Plan(store_may_grow_bytes=0.95 * size)
    else:
        busy.space.plan = busy.space.plan._replace(fullness=Fullness.NEARLY_FULL)

    assert busy.settle() == 1


@pytest.mark.slow
def test_deleted_value_is_erased_in_time_at_the_peak(busy):
    """However long the load lasts."""
    value = gather_garbage(busy)
    assert busy.holds(value)

    busy.rest(RetentionSettings().erase_after_s - 60)

    assert busy.settle() == 1
    assert not busy.holds(value)


@pytest.mark.slow
def test_large_values_do_not_wait_for_more_garbage_at_the_peak(busy):
    """They make the store grow too fast."""
    for _ in range(2):
        busy.overwrite(range(500), 8000)

    assert busy.settle() == 1


@pytest.mark.slow
@pytest.mark.essential(cases=1)
@pytest.mark.parametrize("how", ["deletes", "clear", "a few large values"])
def test_space_of_what_was_deleted_comes_back_at_once(node, how):
    """If it is a good share of the store, however few changes that were."""
    if how == "a few large values":
        node.overwrite(range(5), 4_000_000)
        node.settle()
    node.engine.flush()
    full = node.engine.files().bytes
    if how == "clear":
        node.write([Mutation(MutationKind.CLEAR_RANGE, b"", b"k", b"k05000")])
    else:
        node.write([node.delete(b"k%05d" % number) for number in range(5000 if how == "deletes" else 5)])

    assert node.settle() == 1
    assert node.engine.files().bytes < 0.5 * full
    assert node.upkeep.garbage_bytes == 0


@pytest.mark.slow
def test_few_large_deletes_among_many_small_writes_are_counted(node):
    """A sample of all changes would miss them, or count one of them a hundred times."""
    node.overwrite(range(3), 400_000)
    node.upkeep.reclaim()
    node.settle()
    small = [node.set(b"new%05d" % number, b"v") for number in range(3000)]
    for number in range(3):
        small.insert(1000 * number + 77, node.delete(b"k%05d" % number))
    node.write(small)

    assert node.settle() == 0
    assert node.executor.sweeper.garbage.bytes == pytest.approx(3 * 400_000, rel=0.1)


def test_estimate_of_garbage_is_what_a_compaction_frees(node):
    """For values that compress, too."""
    node.write([node.set(b"k%05d" % number, node.chance.randbytes(250) + bytes(750)) for number in range(KEYS)])
    node.settle()
    node.write([node.delete(b"k%05d" % number) for number in range(0, KEYS, 7)])
    node.engine.flush()
    assert node.settle() == 0
    before, estimate = node.engine.files().bytes, node.upkeep.garbage_bytes

    node.upkeep.reclaim()
    node.settle()

    assert estimate == pytest.approx(before - node.engine.files().bytes, rel=0.25)


def test_less_garbage_is_enough_when_room_is_short_and_any_at_the_quota(node):
    """Garbage must not be what stops writes."""
    node.overwrite(range(800))
    assert node.settle() == 0
    node.space.plan = Plan(store_may_grow_bytes=2_000_000)
    assert node.settle() == 1

    node.overwrite([7])
    node.rest(1)
    assert node.settle() == 0
    node.space.plan = Plan(store_may_grow_bytes=2_000_000, is_over_quota=True)
    assert node.settle() == 1


def test_many_clears_do_not_wait_for_a_day(node, monkeypatch):
    """Reads of the past look through them. Each is flushed at once."""
    monkeypatch.setattr(upkeep, "CLEARS_MAX", 3)
    swept = []
    for _ in range(3):
        node.write([node.set(b"c%04d" % number, b"") for number in range(1100)])
        flushes = node.flushes
        node.write([Mutation(MutationKind.CLEAR_RANGE, b"", b"c", b"d")])
        swept.append(node.settle())
        assert node.flushes > flushes

    assert swept == [0, 0, 1]
    assert node.executor.sweeper.clears_due == 0


def test_range_that_is_cleared_again_and_again_is_counted_once(node):
    """Each clear adds what was written since the one before."""
    counted = []
    for _ in range(4):
        node.write([node.set(b"c%04d" % number, b"") for number in range(1100)])
        node.write([Mutation(MutationKind.CLEAR_RANGE, b"", b"c", b"d")])
        assert node.settle() == 0
        counted.append(node.executor.sweeper.garbage.bytes)

    assert counted[3] - counted[2] == pytest.approx(counted[2] - counted[1], rel=0.1)


@pytest.mark.extended
def test_programs_that_live_for_one_slice_count_sweep_and_compact_together(node):
    """Each goes on where the last one has stopped."""
    full, value = node.engine.files().bytes, node.executor.get(b"", b"k00007")
    node.write([node.delete(b"k%05d" % number) for number in range(3000)])
    for _ in range(60):
        if not node.executor.sweeper.step():
            node.executor.sweeper.garbage.count(node.executor.low_watermark)
            node.upkeep._start_if_due()
            node.executor.sweeper.step()
        node.restart()
    node.settle()  # a compaction takes longer than a slice, and RocksDB's own one depends on the machine's speed

    assert node.executor.sweeper.removed_total == 0, "the short lives have left rows"
    assert node.engine.files().bytes < 0.7 * full
    assert not node.holds(value)


@pytest.mark.parametrize("steps", [1, 2])
def test_sweep_that_is_stopped_at_any_step_ends_in_an_idle_store(node, steps):
    """Also when it has deleted the last change record, and only the compaction is left."""
    value = node.executor.get(b"", b"k00007")
    node.write([node.delete(b"k00007")])
    node.executor.sweeper.start()
    assert all(node.executor.sweeper.step() for _ in range(steps))
    node.restart()

    node.settle()

    assert not node.holds(value)


def test_sweep_that_a_failed_read_interrupts_begins_anew(tmp_path, monkeypatch):
    """Otherwise the sweep would seem done, and `reclaim` would report success."""

    def fail(*_):
        raise OSError

    store = Store(RocksdictEngine.open(tmp_path))
    sweeper = store.executor.sweeper
    sweeper.start()
    with monkeypatch.context() as patch:
        patch.setattr(store.engine, "iterate", fail)
        with pytest.raises(OSError):
            sweeper.step()
    assert store.engine.get(SWEEP_KEY) is not None
    while sweeper.step():
        pass
    assert store.engine.get(SWEEP_KEY) is None
    store.engine.close()
