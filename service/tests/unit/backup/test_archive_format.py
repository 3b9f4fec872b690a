"""Pieces of the log archive: written, listed and read without a node."""

import pytest

from kvorum.backup import archive_writer
from kvorum.backup.archive import Window
from kvorum.backup.archive_pieces import ArchiveError
from tests.unit.backup.archives import T0, archive, backup, entry, history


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
