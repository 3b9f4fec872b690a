"""Retention of backups and archive together."""

import random
from datetime import timedelta

import pytest

from kvorum.backup import archive_writer
from kvorum.backup.folders import Directory
from kvorum.backup.names import backups_in, newest
from kvorum.backup.retention import Retention
from tests.unit.backup.archives import CLUSTER, T0, archive, backup, entry, history


def apply(path, rule):
    backups = backups_in(Directory(path))
    saved = newest(backups, CLUSTER)
    return list(rule.apply(Directory(path), backups, saved, T0 + 1000 * saved.index))


@pytest.mark.parametrize("seed", range(20))
def test_every_moment_of_the_age_stays_restorable_and_little_else(tmp_path, monkeypatch, seed):
    """An entry a second. The archiver keeps an age, and a save with any other rule deletes before it does."""
    monkeypatch.setattr(archive_writer, "SHELF_PIECES", 3)
    chance = random.Random(seed)
    saved, age = [10, *sorted(chance.sample(range(11, 100), 6)), 100], chance.randrange(1, 90)
    for index in saved:
        backup(tmp_path, index)
    archive(tmp_path, 10, *sorted(chance.sample(range(11, 105), 20)), 105)
    archivers = Retention(age=timedelta(seconds=age))
    archivers.promise(history(tmp_path))

    apply(tmp_path, chance.choice([Retention(1), Retention(3), Retention(age=timedelta(seconds=1))]))
    apply(tmp_path, archivers)

    found = history(tmp_path)
    for version in range(100 - age, 106):
        assert found.version_at(T0 + 1000 * version) == version
        base = found.backup_for(version).index
        assert list(found.entries(base, version)) == [entry(index) for index in range(base + 1, version + 1)]
    oldest = max(index for index in saved if index < 100 - age)
    assert [each.index for each in found.backups] == saved[saved.index(oldest) :]
    assert min(piece.last for piece in found.pieces()) >= oldest
    assert all(found.on_shelf(shelf) for shelf in found.shelves)


@pytest.mark.parametrize("wrong", [30, 70, 100])
@pytest.mark.parametrize("ahead_s", [-3e7, -45, 45, 3e7])
@pytest.mark.parametrize("end", [60, 105])
def test_wrong_clock_of_a_saver_neither_deletes_a_kept_moment_nor_stops_retention(tmp_path, wrong, ahead_s, end):
    """Whichever backup has the wrong name, also one that the archive has not reached."""
    for index in (10, 30, 70, 100):
        backup(tmp_path, index, ahead_s if index == wrong else 0)
    archive(tmp_path, *range(10, end + 1, 5))
    rule = Retention(age=timedelta(seconds=50))
    apply(tmp_path, rule)
    assert history(tmp_path).backup_for(history(tmp_path).version_at(T0 + 50_000)).index in {10, 30}

    backup(tmp_path, 200)
    backup(tmp_path, 300)
    apply(tmp_path, rule)
    assert ([each.index for each in history(tmp_path).backups], [*history(tmp_path).pieces()]) == ([200, 300], [])


def test_count_rules_once_the_archiver_has_no_age_and_spares_other_clusters(tmp_path):
    """A start without --keep-for takes the promise back."""
    for index in (10, 20, 30):
        backup(tmp_path, index)
    archive(tmp_path, 10, 15, 25, 35)
    others = archive(tmp_path, 1, 2, cluster="cd" * 16)
    Retention(age=timedelta(days=1)).promise(history(tmp_path))
    assert apply(tmp_path, Retention(1)) == []

    Retention().promise(history(tmp_path))
    apply(tmp_path, Retention(1))

    assert [(piece.first, piece.last) for piece in history(tmp_path).pieces()] == [(26, 35)]
    assert [(window.first, window.last) for window in history(tmp_path).windows] == [(30, 35)]
    assert others[0].exists()
