"""Which findings pass and which last, on the real files of a node."""

import asyncio
import errno
import os
from pathlib import Path
from types import SimpleNamespace

import pytest
import structlog

from kvorum.core.damage import Condition, DamagedDataError, Fault, Finding
from kvorum.core.errors import StorageFailedError
from kvorum.integrity.damage import Damage, with_advice
from kvorum.integrity.mark import MarkedFiles, decode_mark, encode_mark
from kvorum.storage.data_directory import DataDirectory
from kvorum.storage.engines import open_engine
from kvorum.storage.staging import StagedStores
from tests.unit.storage.log_under_test import LogUnderTest, entry


class Node:
    """Real files, and a clock that moves by hand."""

    def __init__(self, path):
        self.path, self.mark = path, path / "state/DAMAGED"
        self.directory = DataDirectory.open(path)
        self.stores = StagedStores(self.directory, lambda store: open_engine("rocksdict", store))
        self.log = LogUnderTest(path / "log")
        self.log.append(entry(1))
        batch = self.stores.engine.batch()
        batch.put(b"key", b"value")
        self.stores.engine.write(batch)
        self.stores.engine.flush()
        self.table = self.file("state/*.sst")
        self.now, self.tasks = 0.0, []
        self.restart()

    def file(self, pattern):
        return str(min(self.path.glob(pattern)).relative_to(self.path))

    def restart(self):
        self.damage = Damage(MarkedFiles(self.directory, self.stores, self.log.log), "advice", structlog.get_logger())
        member = SimpleNamespace(can_leave_work_to_peers=True, is_sole_voter=False, condition_changed=lambda: None)
        member.clock, member.create_task = lambda: self.now, self.tasks.append
        self.damage.attach(member)

    def later(self):
        self.now += 60
        self.damage.tick()
        while self.tasks:
            asyncio.run(self.tasks.pop())
        assert self.mark.exists() == (self.damage.condition != Condition.SOUND)
        return self.damage.condition


@pytest.fixture
def node(tmp_path):
    node = Node(tmp_path / "a;b 1.sst")
    yield node
    node.log.stop()
    node.stores.close()
    node.directory.close()


def failure(file, fault=Fault.READ):
    return DamagedDataError(Finding(f"{fault} of {file}", fault, file))


@pytest.mark.parametrize("pattern", ["state/*.sst", "state/CURRENT", "state/MANIFEST-*", "log/*", "kvorum.json"])
def test_failed_read_counts_until_the_file_can_be_read(node, pattern):
    """It outlasts a restart. Only a table stops the sweep."""
    file = node.file(pattern)
    aside = (node.path / file).rename(node.path / "aside")
    node.damage.report_if_damage(failure(file))
    node.restart()
    assert node.later() == Condition.DAMAGED
    assert node.damage.may_be_in_table == (file == node.table)

    aside.rename(node.path / file)
    assert node.later() == Condition.SOUND


@pytest.mark.parametrize("file", ["state/999999.sst", "log/gone.wal"])
def test_failed_read_of_a_file_that_is_no_longer_needed_passes(node, file):
    """A compaction has replaced the table, or the log was cut."""
    node.damage.report_if_damage(failure(file))
    assert (node.damage.condition, node.later()) == (Condition.DAMAGED, Condition.SOUND)


def test_wrong_checksum_outlasts_a_failed_read_of_the_same_table(node):
    """RocksDB's own error names the table, whatever the directory is called."""
    node.damage.report_if_damage(failure(node.table))
    with (node.path / node.table).open("r+b") as table:
        table.write(b"\xff")
    with node.damage.tolerated():
        node.stores.engine.get(b"key")
    node.restart()

    assert node.later() == Condition.DAMAGED
    assert [finding[1:] for finding in node.damage.findings] == [(Fault.CHECKSUM, node.table, 0)]


def test_file_that_comes_back_with_wrong_bytes_is_lasting_damage(node):
    """The second read is evidence too."""
    node.damage.report_if_damage(failure(node.table))
    (node.path / node.table).write_bytes(b"short")
    node.later()
    assert node.damage.status()["damage"]["fault"] == "checksum"


def test_stuck_node_ends_its_process_once_the_read_error_has_passed(node):
    """The first process ends at once. The second one keeps its vote while the error lasts. The third one is sound."""
    aside = (node.path / node.table).rename(node.path / "aside")
    with pytest.raises(DamagedDataError, match="start the node again"):
        node.damage.get_stuck(failure(node.table))
    node.restart()
    node.damage.get_stuck(failure(node.table))
    assert node.later() == Condition.STUCK

    aside.rename(node.path / node.table)
    with pytest.raises(StorageFailedError, match="has passed"):
        node.later()
    node.restart()
    assert node.damage.condition == Condition.SOUND


@pytest.mark.parametrize(("code", "mark"), [(errno.EBADMSG, ""), (errno.EIO, "a cause that 0.10.0 has noted")])
def test_node_keeps_its_vote_where_a_restart_promises_nothing(node, code, mark):
    """The file system is broken, or the damage has outlasted a restart."""
    if mark:
        node.mark.write_text(mark)
        node.restart()
    status = f"IO error: While pread offset 7 len 9: {node.path / node.table}: {os.strerror(code)}"
    node.damage.get_stuck(Exception(status))
    assert node.damage.condition == Condition.STUCK


@pytest.mark.parametrize(("fault", "outcome"), [(Fault.READ, Condition.SOUND), (Fault.CHECKSUM, Condition.DAMAGED)])
def test_mark_that_cannot_be_read_at_the_start_keeps_its_meaning(node, monkeypatch, fault, outcome):
    """A new finding does not overwrite that mark."""

    def refuse(*_):
        raise OSError(errno.EIO, "outage")

    node.damage.report_if_damage(failure(node.table, fault))
    with monkeypatch.context() as patch:
        patch.setattr(Path, "read_text", refuse)
        node.restart()
        node.damage.report_if_damage(failure("kvorum.json"))
        assert node.later() == Condition.DAMAGED
    node.later()
    assert node.later() == outcome


@pytest.mark.parametrize("text", ["", "IO error: While pread offset 0 len 9: /d/state/9.sst: Input/output error\n"])
def test_mark_without_fields_lasts(node, text):
    """0.10.0 has written it, and may have met a wrong checksum afterwards."""
    node.mark.write_text(text)
    node.restart()
    node.damage.report_if_damage(failure(node.table))
    node.restart()
    assert (node.later(), node.damage.may_be_in_table) == (Condition.DAMAGED, True)


def test_mark_keeps_its_fields_whatever_the_cause_holds():
    """The cause holds the name of the data directory."""
    finding = Finding("/a\tb\nc\rd;e", Fault.READ, "log/1.wal", 7)
    as_read = encode_mark([finding]).replace("\r", "\n")
    assert [each[1:] for each in decode_mark(as_read)] == [finding[1:]]


@pytest.mark.parametrize("words", ["Input/output error", "I/O error"], ids=["glibc", "musl"])
def test_failed_read_of_rocksdb_has_fields(node, words):
    """The binding raises a bare exception."""
    node.damage.report_if_damage(Exception(f"IO error: While pread offset 7 len 9: {node.path / node.table}: {words}"))
    assert [finding[1:] for finding in node.damage.findings] == [(Fault.READ, node.table, 7)]


def test_verdict_of_the_scan_outlasts_a_restart_and_stops_no_sweep(node):
    """A verdict on a store that a snapshot has replaced is ignored."""
    node.damage.take_verdict("state.7", is_outvoted=True)
    assert node.later() == Condition.SOUND

    node.damage.take_verdict("state", is_outvoted=True)
    node.restart()
    assert (node.later(), node.damage.is_outvoted) == (Condition.DAMAGED, True)
    assert (node.damage.has_bad_file, node.damage.may_be_in_table) == (False, False)

    node.damage.take_verdict("state", is_outvoted=False)
    assert node.later() == Condition.SOUND


def test_end_of_a_verdict_ends_no_other_finding(node):
    """Reports name the file first, and still ask for the backup."""
    node.damage.take_verdict("state", is_outvoted=True)
    node.damage.report_if_damage(failure(node.table, Fault.CHECKSUM))
    report = node.damage.status()["damage"]
    assert (report["fault"], report["advice"].startswith("save a backup")) == ("checksum", True)
    node.damage.take_verdict("state", is_outvoted=False)
    assert node.later() == Condition.DAMAGED


@pytest.mark.parametrize(("file", "passes"), [("log/gone.wal", True), ("log/*", False), ("state/000999.sst", False)])
def test_wrong_checksum_goes_only_with_a_segment_of_the_log(node, file, passes):
    """That is no read error, so it is not counted as one."""
    node.damage.report_if_damage(failure(node.file(file) if "*" in file else file, Fault.CHECKSUM))
    node.restart()
    assert (node.later() == Condition.SOUND, passed_total(node)) == (passes, 0)


def test_read_error_names_the_way_out_and_is_counted_when_it_passes(node):
    """Btrfs and ZFS report a flipped bit as a read error that never passes."""
    error = failure(node.table)
    node.damage.report_if_damage(error)
    assert node.damage.status()["damage"]["advice"].endswith("Only then advice")
    assert str(with_advice(error, "replace it")).endswith("replace it")
    assert (passed_total(node), node.later(), passed_total(node)) == (0, Condition.SOUND, 1)


def passed_total(node):
    (metric,) = (each for each in node.damage.metrics() if each.name == "kvorum_node_read_errors_passed_total")
    return sum(value for _, value in metric.samples)
