"""Retention of backups and archive together."""

import random
from datetime import timedelta
from itertools import product

import pytest

from kvorum.backup import archive_writer
from kvorum.backup.archive import Listing
from kvorum.backup.folders import Directory
from kvorum.backup.names import ARCHIVER, LAPSE_S, RENEW_S, SAVE, SAVE_LAPSE_S
from kvorum.backup.retention import Retention
from tests.unit.backup.archives import CLUSTER, T0, archive, backup, entry, history


def apply(path, rule, by=SAVE, later_s=0):
    listing = Listing(Directory(path))
    saved = listing.history(CLUSTER).backups[-1]
    return list(rule.apply(listing, saved, by, saved.time_ms + 1000 * later_s, T0 + 1000 * saved.index))


def declare(path, rule, by=ARCHIVER, later_s=0):
    rule.declare(Listing(Directory(path)), CLUSTER, by, T0 + 1000 * later_s)


def indexes(path):
    return [each.index for each in history(path).backups]


@pytest.mark.extended(after=4)
@pytest.mark.slow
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
    declare(tmp_path, archivers)

    apply(tmp_path, chance.choice([Retention(1), Retention(3), Retention(age=timedelta(seconds=1))]))
    apply(tmp_path, archivers, ARCHIVER)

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


@pytest.mark.parametrize(("one", "other"), [*product([SAVE, ARCHIVER], repeat=2)])
@pytest.mark.parametrize("generous", [Retention(3), Retention(age=timedelta(seconds=3600))])
@pytest.mark.parametrize("strict", [Retention(), Retention(1), Retention(age=timedelta(seconds=1))])
def test_a_declared_policy_is_safe_from_another(tmp_path, one, other, generous, strict):
    """Whoever has declared it, and also from an archiver without a policy. Once it is replaced, the backups go."""
    for index in (10, 20, 30):
        backup(tmp_path, index)
    archive(tmp_path, 10, 15, 25, 35)
    declare(tmp_path, generous, one, 30)
    declare(tmp_path, strict, other, 30)
    assert (apply(tmp_path, strict, other), apply(tmp_path, Retention(1), other)) == ([], [])
    assert indexes(tmp_path) == [10, 20, 30]

    declare(tmp_path, Retention(1), one, later_s := 2 * SAVE_LAPSE_S)
    apply(tmp_path, Retention(1), other, later_s)
    assert indexes(tmp_path) == [30]


def test_a_changed_policy_takes_effect_and_spares_other_clusters(tmp_path):
    """Once the former has lapsed; also an archiver's of 0.4.0, which has no date."""
    for index in (10, 20, 30, 32):
        backup(tmp_path, index)
    archive(tmp_path, 10, 15, 25, 35)
    others = archive(tmp_path, 1, 2, cluster="cd" * 16)
    declare(tmp_path, Retention(4), SAVE, -SAVE_LAPSE_S)
    assert apply(tmp_path, Retention(3)) == []
    apply(tmp_path, Retention(3), later_s=RENEW_S)
    assert indexes(tmp_path) == [20, 30, 32]
    declare(tmp_path, Retention(1), SAVE, RENEW_S)

    (promise := tmp_path / "kvorum-archive" / CLUSTER / "keep-for-604800s").touch()
    assert apply(tmp_path, Retention(1), ARCHIVER) == []
    declare(tmp_path, Retention(2))
    assert apply(tmp_path, Retention(2), ARCHIVER) == []
    declare(tmp_path, Retention(2), later_s=LAPSE_S)
    apply(tmp_path, Retention(2), ARCHIVER, LAPSE_S)

    assert (indexes(tmp_path), promise.exists(), others[0].exists()) == ([30, 32], False, True)
    assert [(piece.first, piece.last) for piece in history(tmp_path).pieces()] == [(26, 35)]


@pytest.mark.slow
def test_a_weekly_saves_age_outlasts_the_daily_saves_until_it_is_given_up(tmp_path):
    """Without an archive. The weekly job keeps 30 days and ends on day 63; the daily one keeps two days."""
    day_s, counts = 86_400, []
    for day in range(100):
        backup(tmp_path, day * day_s)
        for days in [30] * (day % 7 == 0 and day <= 63) + [2]:
            apply(tmp_path, rule := Retention(age=timedelta(days)))
            declare(tmp_path, rule, SAVE, day * day_s)
        counts.append(len(indexes(tmp_path)))
    assert counts == [*range(1, 31), *[31] * 64, *[3] * 6]
    assert len([*tmp_path.glob(".kvorum-*")]) == 1
