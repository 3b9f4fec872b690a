"""Pieces of the log archive: written, listed and read without a node."""

import re
import threading

import pyrage
import pytest

from kvorum.backup import archive_writer, threads
from kvorum.backup.archive_pieces import ArchiveError
from kvorum.backup.catalogue import Window
from kvorum.backup.folders import Directory
from tests.unit.backup.archives import CLUSTER, T0, archive, backup, entry, history


@pytest.mark.slow
def test_overlapping_pieces_give_each_entry_once(tmp_path, monkeypatch):
    """Two writers cut the log at other places, over several shelves; every span and time reads the same."""
    monkeypatch.setattr(archive_writer, "SHELF_PIECES", 2)
    backup(tmp_path, 10)
    archive(tmp_path, 10, 13, 13, 20, 21, 26)
    archive(tmp_path, 11, 12, 24, 30)
    found = history(tmp_path)
    assert found.windows == [Window(10, 30, T0 + 10_000, T0 + 30_000)]
    for after in range(10, 31):
        assert found.version_at(T0 + 1000 * after) == after
        assert after == 30 or found.version_at(T0 + 1000 * after + 999) == after
        for up_to in range(after, 31):
            assert list(found.entries(after, up_to)) == [entry(index) for index in range(after + 1, up_to + 1)]


def test_clock_that_is_behind_while_nobody_writes_moves_no_time_to_a_later_version(tmp_path):
    """A restore to the time before a mistake would then have the mistake."""
    backup(tmp_path, 10)
    writer = archive_writer.ArchiveWriter(CLUSTER, 10, T0 + 10_000)
    for indexes, complete_ms in ((range(11, 20), 0), ((), T0 - 3_600_000), (range(20, 30), 0)):
        writer.add([entry(index) for index in indexes])
        writer.seal(complete_ms).store(Directory(tmp_path))
    assert [history(tmp_path).version_at(T0 + 1000 * index) for index in range(10, 30)] == [*range(10, 30)]


def test_small_pieces_are_fetched_many_at_a_time(tmp_path, monkeypatch):
    """A day has 17,000 of them. The last ones here are answered only once all of them are asked for."""
    backup(tmp_path, 10)
    slow = {file.name for file in archive(tmp_path, *range(10, 61))[-threads.AHEAD :]}
    together, read = threading.Barrier(threads.AHEAD), Directory.read

    def waiting(folder, name):
        if name in slow:
            together.wait(60)
        return read(folder, name)

    monkeypatch.setattr(Directory, "read", waiting)
    assert list(history(tmp_path).entries(10, 60)) == [entry(index) for index in range(11, 61)]


def test_large_pieces_are_fetched_few_at_a_time():
    """What waits to be replayed is in memory."""
    numbers = iter(range(100))
    fetched = threads.ahead(str, numbers, lambda _: threads.AHEAD_BYTES // 2)
    assert [next(fetched)[1].result() for _ in range(50)] == [*map(str, range(50))]
    assert next(numbers) == 52


def test_a_gap_ends_a_window_and_a_backup_opens_the_next(tmp_path):
    """What lies between the gap and the next backup cannot be restored, and the error names what can."""
    for index in (10, 12, 27, 50):
        backup(tmp_path, index)
    archive(tmp_path, 10, 15, 20, 25, 30)[1].unlink()
    found = history(tmp_path)
    assert [(each.first, each.last) for each in found.windows] == [(10, 15), (27, 30), (50, 50)]
    assert [found.backup_for(version).index for version in (11, 15, 28, 50)] == [10, 12, 27, 50]
    with pytest.raises(ArchiveError, match=r"version 16 is missing.*\(version 27\)"):
        list(found.entries(12, 30))
    with pytest.raises(ArchiveError, match="version 22 is not in the archive"):
        found.backup_for(22)
    with pytest.raises(ArchiveError, match="is not in the archive; a restore is possible from 2030"):
        found.version_at(T0 + 22_000)


@pytest.mark.slow
def test_a_bad_piece_is_refused_unless_another_has_its_entries(tmp_path):
    """Each flipped byte and each cut, a piece of another cluster, of another place, or of another log."""
    backup(tmp_path, 10)
    first, second = archive(tmp_path, 10, 12, 14)
    good = second.read_bytes()
    flipped = [good[:at] + bytes([good[at] ^ 1]) + good[at + 1 :] for at in range(6, len(good))]
    foreign = archive(tmp_path, 10, 12, 14, cluster="cd" * 16)[1].read_bytes()
    for bad in [*flipped, *(good[:at] for at in range(len(good))), foreign, first.read_bytes()]:
        second.write_bytes(bad)
        with pytest.raises(ArchiveError, match="cannot be used.*Replay reaches version 12"):
            list(history(tmp_path).entries(10, 14))
    (tmp_path / "other").mkdir()
    forked = archive(tmp_path / "other", 10, 12, 14, payload=b"y")[1]
    second.unlink()
    forked.rename(second.with_name(forked.name))
    with pytest.raises(ArchiveError, match="continues another log"):
        list(history(tmp_path).entries(10, 14))
    archive(tmp_path, 11, 15)
    assert list(history(tmp_path).entries(10, 14)) == [entry(index) for index in range(11, 15)]


def test_time_of_a_lost_piece_without_entries_has_the_version_before_it(tmp_path):
    """Not the oldest one of its window."""
    backup(tmp_path, 10)
    writer = archive_writer.ArchiveWriter(CLUSTER, 10, T0 + 10_000)
    writer.add([entry(11), entry(12)])
    first, _lost, last = writer.seal(), writer.seal(T0 + 50_000), writer.seal(T0 + 90_000)
    for each in (first, last):
        each.store(Directory(tmp_path))
    assert history(tmp_path).version_at(T0 + 30_000) == 12


def test_piece_for_another_key_is_passed_over_if_another_has_its_entries(tmp_path):
    """As two archivers leave them while the key changes."""
    backup(tmp_path, 10)
    writer = archive_writer.ArchiveWriter(CLUSTER, 10, T0 + 10_000, [pyrage.x25519.Identity.generate().to_public()])
    writer.add([entry(index) for index in range(11, 16)])
    writer.seal().store(Directory(tmp_path))
    archive(tmp_path, 10, 14, 20)
    assert history(tmp_path).version_at(T0 + 12_500) == 12
    assert list(history(tmp_path).entries(10, 20)) == [entry(index) for index in range(11, 21)]


def test_error_names_spans_before_lone_backups(tmp_path):
    """Backups from before the archive would otherwise fill it."""
    for index in range(1, 11):
        backup(tmp_path, index)
    archive(tmp_path, 10, 20)
    said = history(tmp_path).restorable()
    assert re.findall(r"version (\d+)", said) == ["10", "20", "9"]
    assert said.endswith("has 8 more")
