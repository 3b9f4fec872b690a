"""A running node finds damage to the files of its next start, and takes none of its own changes for damage."""

from __future__ import annotations

import asyncio
import errno
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from kvorum.core.damage import DamagedDataError
from kvorum.core.engines import ENGINES
from kvorum.storage.data_directory import DataDirectory
from kvorum.storage.engines import open_engine
from kvorum.storage.file_check import STEP_BYTES, check_files, fetch_table
from kvorum.storage.rocksdb import EngineTuning
from kvorum.storage.staging import StagedStores
from kvorum.storage.table_spans import table_spans
from tests.support.tools import as_params
from tests.support.waiting import until
from tests.unit.storage.log_under_test import LogUnderTest, entry


class OpenFiles:
    """The directory, store and log of a node, and what a node does to them."""

    def __init__(self, path, engine):
        self.directory = DataDirectory.open(path)
        self.directory.use_engine(engine)
        self.stores = StagedStores(self.directory, lambda store: open_engine(engine, store, EngineTuning(scale=0.01)))
        self.log = LogUnderTest(path / "log")
        self.last_index = 0

    def check(self):
        return check_files(self.directory, self.stores, self.log.log)

    def write(self, key=b"key"):
        """One more table, and two entries, of which the second replaces the first."""
        self.last_index += 1
        for _ in range(2):
            self.log.append(entry(self.last_index, payload=b"x" * 3000))
        batch = self.stores.engine.batch()
        batch.put(key, b"value")
        self.stores.engine.write(batch)
        self.stores.engine.flush()

    def compact(self):
        self.log.log.drop_before(self.last_index)
        self.stores.engine.compact()
        until(lambda: not self.stores.engine.files().compacting, "the compaction ends")

    def renew_manifest(self):
        """A record holds the first and last key of its table, so long keys fill a MANIFEST and cross its blocks."""
        current = self.directory.state_path / "CURRENT"
        before = current.read_text()
        while current.read_text() == before:
            self.write(b"k" * 60_000)
            self.compact()

    def install(self):
        async def replace_store():
            await self.stores.begin()
            await self.stores.commit(None)
            await self.stores.settle()

        asyncio.run(replace_store())


@pytest.fixture(params=as_params(ENGINES))
def files(request, tmp_path):
    files = OpenFiles(tmp_path, request.param)
    files.install()
    for _ in range(3):
        files.write()
    yield files
    files.log.stop()
    files.stores.close()
    files.directory.close()


def flipped(data, offset):
    return data[:offset] + bytes([data[offset] ^ 1]) + data[offset + 1 :]


def test_each_needed_file_is_found_missing_short_or_flipped(files, tmp_path):
    """The error names the file. Once the file is whole again, the check passes."""
    patterns = ("*.json", "log/*", "state.1/CURRENT", "state.1/MANIFEST-*", "state.1/*.sst")
    paths = [path for pattern in patterns for path in tmp_path.glob(pattern)]
    assert len(paths) == 10
    for path in paths:
        whole = path.read_bytes()
        used = len(whole.rstrip(b"\0"))
        flips = [used - 1] if path.suffix == ".sst" else [0, used - 1]
        for harmed in (b"", whole[: used // 2], *(flipped(whole, offset) for offset in flips)):
            path.write_bytes(harmed)
            with pytest.raises(DamagedDataError, match=f"{path.parent.name}/{path.name}.* is damaged"):
                sum(files.check())
        path.write_bytes(whole)
        aside = path.rename(tmp_path / "aside")
        with pytest.raises(DamagedDataError, match=f"{path.parent.name}/{path.name} cannot be read"):
            sum(files.check())
        aside.rename(path)
        assert sum(files.check())


def test_large_group_is_read_in_small_steps(files):
    """A step's memory and time do not grow with a transaction."""
    files.log.append(entry(files.last_index + 1, payload=b"x" * 20 * STEP_BYTES))
    steps = list(files.check())
    assert sum(steps) > 20 * STEP_BYTES
    assert max(steps) <= 2 * STEP_BYTES


def test_lack_of_descriptors_is_no_damage(files, monkeypatch):
    """The check is incomplete, and says so with the system's own error."""

    def refuse(*_, **__):
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))

    with monkeypatch.context() as patch:
        patch.setattr(Path, "open", refuse)
        with pytest.raises(OSError, match="Too many open files"):
            sum(files.check())


@pytest.mark.parametrize("change", ["write", "compact", "renew_manifest", "install"])
def test_change_after_any_step_is_no_damage(files, change):
    """One check waits after each of the steps, and goes on after the change."""
    checks = [files.check() for _ in files.check()]
    for taken, check in enumerate(checks):
        for _ in range(taken):
            next(check)
    getattr(files, change)()
    assert sum(map(sum, checks)) > 0


@pytest.mark.slow
def test_changes_within_steps_are_no_damage(files):
    """Another thread checks without a pause."""
    done = threading.Event()

    def keep_checking():
        read = sum(files.check())
        while not done.is_set():
            read += sum(files.check())
        return read

    with ThreadPoolExecutor(1) as pool:
        checking = pool.submit(keep_checking)
        try:
            for change in [files.write, files.write, files.compact, files.write, files.install] * 3:
                change()
        finally:
            done.set()
        assert checking.result() > 0


def test_table_is_read_whole_when_it_is_named_or_fetched(files):
    """A missing table is damage only while the store uses it."""
    files.write(b"z'\n\xff")
    *_, table = tables = table_spans(files.stores.engine.property_text)
    assert {each.number: each.size for each in tables} == files.stores.engine.table_sizes()
    assert table.first_key == table.last_key == b"z'\n\xff"
    name = f"state.1/{table.number:06d}.sst"
    assert table.size in check_files(files.directory, files.stores, files.log.log, only=name)

    def fetch():
        return list(fetch_table(files.directory, files.stores, table, anew=True))

    assert sum(fetch()[:-1]) == table.size
    aside = (files.directory.path / name).rename(files.directory.path / "aside")
    with pytest.raises(DamagedDataError, match="cannot be read"):
        fetch()
    aside.rename(files.directory.path / name)
    files.compact()
    assert fetch() == []
