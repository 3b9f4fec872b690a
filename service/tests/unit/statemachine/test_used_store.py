"""A used store on RocksDB: what range reads cost, by RocksDB's own count of steps, and what stays in its files."""

from __future__ import annotations

import random
import re

import pytest

from kvorum.core.cluster import Configuration, Member
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.expiry import Expiry
from kvorum.core.maintenance import Maintenance
from kvorum.core.operations import GrantLease, Mutation, MutationKind, RevokeLease, bound
from kvorum.core.snapshot import Manifest
from kvorum.statemachine.rows.layout import CHANGES, CHANGES_END
from kvorum.statemachine.upkeep import transfer
from kvorum.statemachine.upkeep.transfer import Export, StreamCheck
from kvorum.storage.rocksdb import EngineTuning
from kvorum.storage.rocksdict_engine import RocksdictEngine
from tests.support.waiting import until

JOBS = 6000
FEW_STEPS = 100
STEPS = re.compile(r"^rocksdb\.number\.(?:db\.seek|db\.next|db\.prev|iter\.skip) COUNT : (\d+)", re.MULTILINE)
CONFIGURED = Entry.create(1, 1, EntryKind.CONFIGURATION, 1, Configuration((Member(0, "a:1", "a:2", True),)).encode())
TUNING = EngineTuning(compression=False)


@pytest.fixture
def rocks(make_store, tmp_path):
    """A store in ``tmp_path``."""
    made = make_store(RocksdictEngine.open(tmp_path, TUNING))
    made.one(made.RISE)
    yield made
    made.engine.close()


def restart(store):
    store.engine.close()
    store.engine = RocksdictEngine.open(store.engine._path, TUNING)
    store.reopen()


def job(number):
    return b"q/%06d" % number


def commit_all(store, mutations):
    for first in range(0, len(mutations), 2000):
        assert None is store.code(store.commit(0, *mutations[first : first + 2000]))


def work_off(store, keys):
    commit_all(store, [store.set(key, b"job") for key in keys])
    commit_all(store, [store.delete(key) for key in keys])


def pass_watermark(store):
    index = store.executor.applied_index
    store.executor.apply_group(
        [Entry.create(index + 1, 1, EntryKind.MAINTENANCE, 1, Maintenance(index, 0, 9).encode())]
    )


def sweep(store, slices=1_000_000):
    sweeper = store.executor.sweeper
    while slices and (sweeper.active or sweeper.due()):
        if not sweeper.active:
            sweeper.start()
        sweeper.step()
        slices -= 1


def steps(store):
    """Rows that RocksDB's iterators have gone to or passed so far."""
    return sum(map(int, STEPS.findall(store.engine._options.get_statistics())))


def read(store, version=None, **query):
    """The keys of a range; it must take few steps."""
    before = steps(store)
    result = store.scan(version, **{"begin": b"q/", "end": b"q0"} | query)
    assert steps(store) - before <= FEW_STEPS
    return [key for key, _ in result.pairs]


@pytest.mark.extended(after=4)
@pytest.mark.slow
@pytest.mark.essential(cases=2)
@pytest.mark.parametrize("then", ["nothing", "sweep", "restart"])
@pytest.mark.parametrize("alive", [[], [0], [JOBS - 1], [2000, 4000]])
def test_first_read_steps_over_no_deleted_keys(rocks, monkeypatch, alive, then):
    """Wherever they lie, in both directions, also when only RocksDB still has them, and in the ranges beside them."""
    monkeypatch.setattr(rocks.engine, "compact", lambda _: None)
    keys = [job(number) for number in alive]
    commit_all(rocks, [rocks.set(key, b"v") for key in [b"a", *keys, b"z"]])
    work_off(rocks, [job(number) for number in range(JOBS) if number not in alive])
    if then == "sweep":
        pass_watermark(rocks)
        sweep(rocks)
    elif then == "restart":
        restart(rocks)

    for version in (None, rocks.executor.last_commit_version):
        assert keys == read(rocks, version)
        assert keys[::-1] == read(rocks, version, reverse=True)
        assert keys[:1] == read(rocks, version, limit=1)
        assert keys[1:] == read(rocks, version, offset=1, begin_or_equal=False, end_or_equal=True)
        assert read(rocks, version, begin=b"a", end=b"b") == [b"a"]
        assert read(rocks, version, begin=b"r", end=b"s", reverse=True) == []


def test_keys_deleted_in_any_order_are_stepped_over_once_at_most(rocks):
    """What the deletes have not found, the first read does."""
    work_off(rocks, [job(number) for number in random.Random(1).sample(range(JOBS), JOBS)])
    rocks.executor.replace(rocks.engine)
    before = steps(rocks)
    rocks.scan()

    assert JOBS <= steps(rocks) - before <= 3 * JOBS
    assert read(rocks) == read(rocks, reverse=True) == []


@pytest.mark.parametrize("leased", [True, False])
def test_keys_that_ended_by_themselves_cost_nothing_either(rocks, leased):
    """By their lease, or by their time to live."""
    rocks.one(GrantLease(1000))
    lease = rocks.executor.applied_index
    commit_all(rocks, [bound(rocks.set(job(n), b"v"), lease_id=lease * leased, ttl_ms=1000) for n in range(JOBS)])
    rocks.group(RevokeLease(lease), *[Expiry(10_000, ())] * (JOBS // 1000))

    assert read(rocks) == []


@pytest.mark.slow
@pytest.mark.parametrize("priorities", [1, 3])
def test_busy_queue_is_cheap_for_readers_some_commits_behind(rocks, priorities):
    """Jobs come and go between long runs of old ones, and each poll still sees those of its version."""
    work_off(rocks, [b"q/%d/%06d" % (number % priorities, number) for number in range(JOBS)])
    for number in range(JOBS, JOBS + 300):
        key = b"q/%d/%06d" % (number % priorities, number)
        rocks.one(rocks.set(key, b"job"))
        version = rocks.executor.applied_index
        rocks.group(rocks.delete(key), rocks.set(b"done", key))
        before = steps(rocks)

        assert [(key, b"job")] == rocks.scan(version, begin=b"q/", end=b"q0", reverse=number % 2 == 0).pairs
        assert [] == rocks.scan(begin=b"q/", end=b"q0", limit=1).pairs
        assert steps(rocks) - before <= 3 * FEW_STEPS


@pytest.mark.parametrize("before", ["alive", "deleted", "swept"])
def test_clears_and_reads_step_over_nothing_that_is_gone(rocks, monkeypatch, before):
    """Neither over what a large clear has left in RocksDB's memory, nor over what the sweep has."""
    monkeypatch.setattr(rocks.engine, "compact", lambda _: None)
    clear = rocks.commit(0, Mutation(MutationKind.CLEAR_RANGE, b"", b"q/", b"q0"))
    commit_all(rocks, [rocks.set(key, b"v") for key in [b"a", *map(job, range(JOBS))]])
    if before != "alive":
        commit_all(rocks, [rocks.delete(job(number)) for number in range(JOBS)])
    if before == "swept":
        pass_watermark(rocks)
        sweep(rocks)
    else:
        rocks.one(clear)

    for number in (JOBS, 7):
        rocks.one(rocks.set(job(number), b"v"))
        assert read(rocks) == read(rocks, reverse=True) == [job(number)]
        counted = steps(rocks)
        rocks.one(clear)
        assert steps(rocks) - counted <= FEW_STEPS
        assert read(rocks) == []
        assert read(rocks, begin=b"a", end=b"b") == [b"a"]


def test_large_clear_asks_for_a_flush_that_makes_reads_and_clears_cheap(rocks):
    """Until then RocksDB steps over what it has deleted in memory."""
    clear = rocks.commit(0, Mutation(MutationKind.CLEAR_RANGE, b"", b"q/", b"q0"))
    work_off(rocks, [job(number) for number in range(JOBS)])
    assert not rocks.executor.sweeper.take_new_clears()
    rocks.one(clear)
    assert [True, False] == [rocks.executor.sweeper.take_new_clears() for _ in range(2)]
    rocks.engine.flush()
    before = steps(rocks)
    rocks.one(clear)

    assert steps(rocks) - before <= FEW_STEPS
    assert read(rocks) == []


def on_disk(folder, values):
    files = b"".join(file.read_bytes() for file in folder.glob("*.sst"))
    return [value for value in values if value in files]


def forget_some(store):
    """Overwrite or delete a few values, small and large, among many that stay; returns them."""
    chance = random.Random(1)
    secrets = [chance.randbytes(size) for size in (40, 2000, 40, 2000)]
    commit_all(store, [store.set(job(number), b"v") for number in range(JOBS)])
    commit_all(store, [store.set(job(1000 * number), secret) for number, secret in enumerate(secrets)])
    pass_watermark(store)
    sweep(store)
    restart(store)
    store.group(store.delete(job(0)), store.delete(job(1000)), store.set(job(2000), b""), store.set(job(3000), b""))
    pass_watermark(store)
    return secrets


def test_few_deleted_values_leave_the_files_of_an_idle_store(rocks, tmp_path):
    """The pass costs by what was written, and the compaction follows by itself."""
    secrets = forget_some(rocks)
    assert secrets == on_disk(tmp_path, secrets)
    (tmp_path / "compaction-done").unlink()
    before, digest = steps(rocks), rocks.hash()
    hashed = steps(rocks) - before
    sweep(rocks)
    assert steps(rocks) - before - hashed <= FEW_STEPS

    until((tmp_path / "compaction-done").exists)

    assert on_disk(tmp_path, secrets) == []
    assert digest == rocks.hash()


def test_short_runs_finish_a_sweep_together(rocks, tmp_path):
    """Each goes on where the last one has stopped, and one that closes the store waits for the compaction."""
    value = random.Random(2).randbytes(200)
    for first in range(0, 1000, 100):
        rocks.group(*[rocks.set(job(number), value) for number in range(first, first + 100)])
        rocks.group(*[rocks.delete(job(number)) for number in range(first, first + 100)])
    pass_watermark(rocks)
    restart(rocks)
    assert on_disk(tmp_path, [value])

    for _ in range(8):
        sweep(rocks, slices=12)
        restart(rocks)

    assert list(rocks.engine.iterate(CHANGES, CHANGES_END)) == []
    assert on_disk(tmp_path, [value]) == []


def test_store_at_its_quota_is_compacted_after_any_entry(rocks, monkeypatch):
    """Rows of deadlines and sessions go without the sweep; but an idle store is left alone."""
    asked = []
    monkeypatch.setattr(rocks.engine, "compact", asked.append)
    sweeper = rocks.executor.sweeper
    for _ in range(2):
        rocks.one(rocks.NOOP)
        assert not sweeper.due()
        assert sweeper.due(urgent=True)
        sweeper.start()
        while sweeper.step():
            pass
        assert not sweeper.due(urgent=True)

    assert len(asked) == 2


def test_snapshot_holds_nothing_that_the_watermark_has_passed(store, monkeypatch):
    """Although nothing was swept; the stream does not fall silent over them, and can be resumed after any chunk."""
    monkeypatch.setattr(transfer, "CHUNK_ROWS_MAX", 500)
    store.one(store.RISE)
    commit_all(store, [store.set(b"cleared %d" % number, b"secret") for number in range(1500)])
    store.one(store.commit(0, Mutation(MutationKind.CLEAR_RANGE, b"", b"cleared", b"cleares")))
    store.group(store.set(b"deleted", b"secret"), store.delete(b"deleted"))
    store.group(store.set(b"kept", b"secret"), store.set(b"kept", b"old"))
    pass_watermark(store)
    store.one(store.set(b"kept", b"new"))
    export = Export(store.executor.view(), Manifest(b"c" * 16, store.executor.applied_index, 1, 1, CONFIGURED))
    chunks = list(filter(None, export.chunks()))

    assert [word for word in (b"secret", b"cleared", b"deleted", b"old", b"new") if word in b"".join(chunks)] == [
        b"old",
        b"new",
    ]
    assert len(chunks) > 5
    for received in range(2, len(chunks)):
        check = StreamCheck()
        for chunk in list(filter(None, export.chunks()))[:received]:
            check.take(chunk)
        for chunk in filter(None, export.chunks_after(check.last_key)):
            check.take(chunk)
        assert check.finished
