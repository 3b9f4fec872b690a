"""What is particular to RocksDB, through every package that binds it: crashes, stalls, failures."""

from __future__ import annotations

import os
import random
import re
import shutil
import subprocess
import sys
import threading
import time
from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING

import pytest

from kvorum.core.engines import ENGINES
from kvorum.core.errors import LocalError, StorageFailedError, WriteStalledError
from kvorum.storage import rocksdb_compactor
from kvorum.storage.engines import open_engine
from kvorum.storage.rocksdb import DELETIONS_IN_A_ROW, MEBIBYTE, EngineTuning, unmerged_bytes
from tests.support.tools import as_params
from tests.support.waiting import until

if TYPE_CHECKING:
    from pathlib import Path

WRITE_AND_DIE = """
import os, sys, time
from pathlib import Path
from kvorum.core.errors import WriteStalledError
from kvorum.storage.engines import open_engine
from kvorum.storage.rocksdb import EngineTuning
buffer_mb = int(sys.argv[3])
engine = open_engine(sys.argv[1], Path(sys.argv[2]), EngineTuning(write_buffer_size_mb=buffer_mb))
for number in range(3000 * buffer_mb):
    while True:
        batch = engine.batch()
        batch.put(b"applied", b"%d" % number)
        batch.put(b"data%06d" % number, b"v" * 1000)
        try:
            engine.write(batch)
            break
        except WriteStalledError:
            time.sleep(0.01)
    if number == 500:
        engine.flush()
os._exit(0)
"""

SHOW_NICENESS = """
import os, sys
from pathlib import Path
from kvorum.storage.engines import open_engine
from kvorum.storage.rocksdb import EngineTuning
engine = open_engine(sys.argv[1], Path(sys.argv[2]), EngineTuning(write_buffer_size_mb=1))
for number in range(8000):
    batch = engine.batch()
    batch.put(b"%08d" % (number % 1000), b"v" * 500)
    engine.write(batch)
    if number % 1000 == 0:
        engine.flush()
for thread in sorted(map(int, os.listdir("/proc/self/task")), key=lambda thread: thread != os.getpid()):
    print(Path(f"/proc/self/task/{thread}/comm").read_text().strip(), os.getpriority(os.PRIO_PROCESS, thread))
"""


@pytest.fixture(params=as_params(ENGINES))
def name(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.mark.parametrize("buffer_mb", [1, 12])
def test_rocksdb_engine_killed_keeps_a_prefix_of_its_batches(name: str, tmp_path: Path, buffer_mb: int) -> None:
    """After a crash there is some prefix of the batches, whole, and at least what was flushed: 12 MiB, 3 memtables."""
    subprocess.run([sys.executable, "-c", WRITE_AND_DIE, name, str(tmp_path), str(buffer_mb)], check=True)
    engine = open_engine(name, tmp_path)
    applied = int(engine.get(b"applied") or -1)
    keys = [key for key, _ in engine.iterate(b"data", b"datb")]
    engine.close()

    assert 500 <= applied
    assert keys == [b"data%06d" % number for number in range(applied + 1)]


def test_rocksdb_engine_full_memtables_stall_instead_of_waiting(name: str, tmp_path: Path) -> None:
    """When flushes cannot keep up, a write is refused at once, changes nothing, and succeeds later."""
    engine = open_engine(name, tmp_path, EngineTuning(write_buffer_size_mb=1, max_write_buffer_number=2))
    value, stalls = random.Random(1).randbytes(100_000), []

    def written(number: int) -> bool:
        batch = engine.batch()
        for part in range(10):
            batch.put(b"%03d/%d" % (number, part), value)
        try:
            engine.write(batch)
        except WriteStalledError:
            stalls.append(number)
            assert engine.get(b"%03d/0" % number) is None
            return False
        return True

    for number in range(60):
        until(partial(written, number))

    assert stalls
    assert len(list(engine.iterate(b"", b"\xff"))) == 600

    engine.close()


def test_rocksdb_engine_compacts_by_itself_only_for_a_long_run_of_deletions(name: str, tmp_path: Path) -> None:
    """Reads would have to step over them; a few are not worth rewriting other rows."""
    chance = random.Random(1)
    engine = open_engine(name, tmp_path)
    for deletions in (DELETIONS_IN_A_ROW // 10, 50_000):
        assert engine.statistics().compacted_bytes == 0
        batch = engine.batch()
        batch.put(b"a", chance.randbytes(1000))
        for number in range(deletions):
            batch.delete(b"k%06d" % number)
        engine.write(batch)
        engine.flush()
    until(lambda: engine.files().bytes < 10_000)

    figures = engine.statistics()
    assert figures.flushed_bytes > 100_000
    engine.close()


def test_rocksdb_engine_leaves_the_deletions_of_a_sweep_beside_writes_to_its_compaction(
    name: str, tmp_path: Path
) -> None:
    """A compaction for each flushed file would rewrite a level many times during one sweep."""
    engine = open_engine(name, tmp_path)
    batch = engine.batch()
    for number in range(60_000):
        if number % 1000:
            batch.delete(b"k%06d" % number)
        else:
            batch.put(b"k%06d" % number, b"v")
    engine.write(batch)
    engine.flush()

    assert engine.property_text("rocksdb.compaction-pending") == "0"
    assert engine.property_text("rocksdb.num-running-compactions") == "0"
    assert engine.property_text("rocksdb.num-files-at-level0") == "1"
    engine.close()


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has a niceness per thread")
def test_rocksdb_engine_works_in_the_background_with_less_priority(name: str, tmp_path: Path) -> None:
    """Every thread that RocksDB has started is nicer by ten than the one that uses it, but nobody is beyond 19."""
    shown = subprocess.run([sys.executable, "-c", SHOW_NICENESS, name, str(tmp_path)], check=True, capture_output=True)
    user, *background = (line.split() for line in shown.stdout.decode().splitlines())

    own = int(user[1])
    assert own == os.getpriority(os.PRIO_PROCESS, 0)
    assert {"rocksdb:low", "rocksdb:high"} <= {name for name, _ in background}
    assert {int(niceness) for _, niceness in background} == {min(own + 10, 19)}


def test_rocksdb_engine_directory_in_use_is_a_clear_error(name: str, tmp_path: Path) -> None:
    """A second engine on the same directory names it and says what to do."""
    engine = open_engine(name, tmp_path)

    with pytest.raises(StorageFailedError, match=f"{tmp_path}.*another process uses it"):
        open_engine(name, tmp_path)

    engine.close()


def test_rocksdb_engine_damaged_table_is_reported_while_iterating(name: str, tmp_path: Path) -> None:
    """A scan over a damaged file fails; it never ends early as if there were no more keys."""
    chance = random.Random(1)
    engine = open_engine(name, tmp_path)
    batch = engine.batch()
    for number in range(20_000):
        batch.put(b"%06d" % number, chance.randbytes(100))
    engine.write(batch)
    engine.flush()
    engine.close()
    for table in tmp_path.glob("*.sst"):
        data = bytearray(table.read_bytes())
        middle = len(data) // 2
        data[middle : middle + 64] = bytes(64)
        table.write_bytes(data)
    engine = open_engine(name, tmp_path)

    for view in (engine, engine.snapshot()):
        for reverse in (False, True):
            with pytest.raises(StorageFailedError, match="rebuild this member"):
                list(view.iterate(b"", b"\xff", reverse=reverse))

    engine.close()


def test_rocksdb_engine_used_after_close_is_a_defect(name: str, tmp_path: Path) -> None:
    """A write after close is the caller's fault, not the disk's."""
    engine = open_engine(name, tmp_path)
    engine.close()

    with pytest.raises(LocalError, match="used wrongly"):
        engine.write(engine.batch())


def test_rocksdb_engine_writes_no_log_of_its_own(name: str, tmp_path: Path) -> None:
    """RocksDB's write-ahead log stays empty: the consensus log is the durability."""
    engine = open_engine(name, tmp_path)
    batch = engine.batch()
    batch.put(b"key", b"v" * 100_000)
    engine.write(batch)

    assert sum(log.stat().st_size for log in tmp_path.glob("*.log")) == 0

    engine.close()


def test_rocksdb_engine_hit_rate_is_measured(name: str, tmp_path: Path) -> None:
    """Reading one block many times shows as hits of the block cache."""
    engine = open_engine(name, tmp_path)
    batch = engine.batch()
    batch.put(b"key", b"value")
    engine.write(batch)
    engine.flush()
    for _ in range(50):
        assert engine.get(b"key") == b"value"

    assert engine.statistics().cache_hit_rate_percent > 50
    assert engine.statistics().bytes_on_disk > 0

    engine.close()


def test_rocksdb_engine_runs_with_its_tuning_after_every_start(name: str, tmp_path: Path) -> None:
    """RocksDB's own log names the cache, the buffers and a filter, also when they differ from the last start."""
    for cache_mb, buffer_mb in ((256, 64), (256, 64), (32, 16)):
        open_engine(name, tmp_path, EngineTuning(write_buffer_size_mb=buffer_mb, block_cache_size_mb=cache_mb)).close()
        said = dict(re.findall(r"(\w+)\s*: (\S+)", (tmp_path / "LOG").read_text()))

        assert int(said["capacity"]) == cache_mb << 20
        assert int(said["write_buffer_size"]) * int(said["min_write_buffer_number_to_merge"]) == buffer_mb << 20
        assert "bloom" in said["filter_policy"].lower()
        assert "CompactOnDeletionCollector" in said["table_properties_collectors"]


def test_rocksdb_engine_knows_how_much_it_has_not_merged(name: str, tmp_path: Path) -> None:
    """Flushed files count; the last level does not, however large."""
    engine = open_engine(name, tmp_path)
    for flushes in (1, 2):
        batch = engine.batch()
        for number in range(3):
            batch.put(b"%d" % number, random.Random(number).randbytes(MEBIBYTE))
        engine.write(batch)
        engine.flush()
        assert engine.files().unmerged_bytes == 3 * flushes * MEBIBYTE
    engine.compact()
    until(lambda: not engine.files().compacting)

    assert engine.files().unmerged_bytes == 0 < engine.files().bytes
    engine.close()


def test_unmerged_bytes_are_the_flushed_files_and_the_next_level_with_any() -> None:
    """Of a large store, as RocksDB prints it."""
    rows = [f"{level:3} {size // 16:8} {size:8}" for level, size in enumerate((100, 0, 0, 0, 700, 2500, 25000))]
    text = "\n".join(["Level Files Size(MB)", "-" * 20, *rows, ""])

    assert unmerged_bytes({"rocksdb.levelstats": text}.get) == 800 * MEBIBYTE


def _delete_one_of_many(engine) -> bytes:
    """Returns the value, which stays in a file."""
    chance = random.Random(1)
    value = chance.randbytes(100)
    batch = engine.batch()
    for number in range(1000):
        batch.put(b"%04d" % number, chance.randbytes(100) if number else value)
    engine.write(batch)
    engine.flush()
    batch = engine.batch()
    batch.delete(b"0000")
    for number in range(10):
        batch.put(b"other %d" % number, b"")
    engine.write(batch)
    return value


def _holds(folder: Path, value: bytes) -> bool:
    return any(value in file.read_bytes() for file in folder.glob("*.sst"))


def test_rocksdb_engine_compacts_on_request_and_knows_since_when_it_rests(name: str, tmp_path: Path) -> None:
    """Closing waits for the compaction, and the next process knows when that was."""
    engine = open_engine(name, tmp_path, EngineTuning(compression=False))
    value = _delete_one_of_many(engine)
    engine.compact()
    engine.close()
    assert not _holds(tmp_path, value)
    assert not (tmp_path / "compaction-due").exists()

    os.utime(tmp_path / "compaction-done", (0, time.time() - 1000))
    engine = open_engine(name, tmp_path)
    assert engine.files().rested_s >= 1000
    engine.compact()
    until(lambda: not engine.files().compacting)
    assert engine.files().rested_s < 1000
    engine.close()


def test_rocksdb_engine_knows_its_rows_before_compression(name: str, tmp_path: Path) -> None:
    """Garbage is counted so too."""
    engine = open_engine(name, tmp_path)
    for number in range(1000):
        batch = engine.batch()
        batch.put(b"%04d" % number, bytes(10_000))
        engine.write(batch)
    assert 10e6 < engine.row_bytes() < 13e6
    engine.flush()

    assert 10e6 < engine.row_bytes() < 13e6
    assert engine.files().bytes < 1e6
    engine.close()


def test_rocksdb_engine_goes_on_with_the_stretch_where_it_stopped(name: str, tmp_path: Path, monkeypatch) -> None:
    """The stretches before it are not compacted again, and together they leave nothing that was deleted."""
    chance = random.Random(1)
    monkeypatch.setattr(rocksdb_compactor, "STRETCH_BYTES", 1)
    monkeypatch.setattr(rocksdb_compactor, "CLOSE_WAIT_S", 0)
    engine = open_engine(name, tmp_path, EngineTuning(compression=False))
    values = [chance.randbytes(100) for _ in range(3)]
    for number, value in enumerate(values):
        batch = engine.batch()
        batch.put(b"%d/gone" % number, value)
        batch.put(b"%d/kept" % number, b"")
        engine.write(batch)
        engine.flush()
    batch = engine.batch()
    for number in range(3):
        batch.delete(b"%d/gone" % number)
    engine.write(batch)
    tables, begun, stopped = type(engine._compactor._tables), [], threading.Event()
    compact_range = tables.compact_range

    def noted(self, first, last):
        begun.append(first)
        if len(begun) == 2:
            stopped.set()
            until(lambda: engine._compactor.cancelled)
        else:
            compact_range(self, first, last)

    monkeypatch.setattr(tables, "compact_range", noted)
    engine.compact()
    assert stopped.wait(50)
    engine.close()
    engine = open_engine(name, tmp_path, EngineTuning(compression=False))
    until(lambda: not engine.files().compacting)

    assert begun[:3] == [b"", b"0/kept\0", b"0/kept\0"]
    assert [key for key, _ in engine.iterate(b"", b"\xff")] == [b"0/kept", b"1/kept", b"2/kept"]
    engine.close()
    assert not any(_holds(tmp_path, value) for value in values)


def test_rocksdb_engine_does_not_compact_on_a_disk_that_is_nearly_full(name: str, tmp_path: Path, monkeypatch) -> None:
    """A compaction that ran out of space would stop all writes; it stays due."""
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=100_000))
    engine = open_engine(name, tmp_path, EngineTuning(compression=False))
    value = _delete_one_of_many(engine)
    engine.compact()
    until(lambda: engine.files().lacks_space)
    engine.close()

    assert _holds(tmp_path, value)
    assert (tmp_path / "compaction-due").exists()


def test_rocksdb_engine_closed_during_a_compaction_loses_nothing(name: str, tmp_path: Path, monkeypatch) -> None:
    """The compaction is cancelled and stays due; what was not flushed is there after the next start."""
    chance = random.Random(1)
    monkeypatch.setattr(rocksdb_compactor, "CLOSE_WAIT_S", 0)
    engine = open_engine(name, tmp_path)
    for part in range(20):
        batch = engine.batch()
        for number in range(2000):
            batch.put(b"%04d/%02d" % (number, part), chance.randbytes(200))
        engine.write(batch)
    engine.compact()
    _delete_one_of_many(engine)
    engine.close()
    assert (tmp_path / "compaction-due").exists() is engine._compactor.cancelled

    engine = open_engine(name, tmp_path)
    assert len(list(engine.iterate(b"", b"\xff"))) == 40_000 + 999 + 10
    engine.close()


MANY_TABLES = """
import resource, sys
from pathlib import Path
from kvorum.storage import rocksdict_engine
options = rocksdict_engine._options

def without_compactions(tuning, cache):
    made = options(tuning, cache)
    made.set_disable_auto_compactions(True)
    return made

def write(engine, number):
    batch = engine.batch()
    batch.put(b"%03d" % number, b"v")
    engine.write(batch)
    engine.flush()

rocksdict_engine._options = without_compactions
resource.setrlimit(resource.RLIMIT_NOFILE, (40, 40))
engine = rocksdict_engine.Engine.open(Path(sys.argv[1]))
for number in range(60):
    write(engine, number)
engine.close()
engine = rocksdict_engine.Engine.open(Path(sys.argv[1]))
print(sum(engine.get(b"%03d" % number) == b"v" for number in range(60)))
engine.close()
"""


def test_store_with_more_files_than_the_process_may_open_is_written_and_read(tmp_path: Path) -> None:
    """The hard limit is as low as the soft one, so raising that would not help."""
    done = subprocess.run([sys.executable, "-c", MANY_TABLES, tmp_path], capture_output=True, text=True, check=False)

    assert done.stdout == "60\n", done.stderr
    assert len([*tmp_path.glob("*.sst")]) == 60


@pytest.mark.slow
def test_manifest_of_a_steady_store_is_replaced(name, tmp_path):
    """Each flush appends the first and the last key of its file. Sixty flushes of these keys would be 2 MiB or more."""
    engine = open_engine(name, tmp_path, EngineTuning(scale=1 / 256))
    try:
        for number in range(60):
            batch = engine.batch()
            batch.put(b"k" * 20_000, b"%d" % number)
            engine.write(batch)
            engine.flush()
    finally:
        engine.close()

    assert 0 < sum(file.stat().st_size for file in tmp_path.glob("MANIFEST-*")) < 1.5 * MEBIBYTE
