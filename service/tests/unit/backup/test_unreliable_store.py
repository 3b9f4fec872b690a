"""Saves and the archiver at a store that gives one wrong answer, or refuses what a note needs."""

from datetime import timedelta
from itertools import count

import pytest

from kvorum.backup.archive import Listing
from kvorum.backup.folders import PlaceError
from kvorum.backup.retention import Retention
from tests.unit.backup.life import Operator
from tests.unit.backup.world import PLACE, Store


@pytest.fixture
def operator(monkeypatch):
    return Operator(0, monkeypatch)


def age(seconds):
    return Retention(age=timedelta(seconds=seconds))


@pytest.mark.slow
@pytest.mark.parametrize("saves_rule", [Retention(1), age(100)])
def test_no_name_that_one_listing_omits_makes_retention_delete_more(operator, monkeypatch, saves_rule):
    """Each name of each listing of a save in turn: a policy, a backup, a shelf or a piece."""
    operator.archivers_rule, operator.saves_rule, world = Retention(5), age(200), operator.world
    operator.backup_every = timedelta(days=1)
    operator.does("start settle" + " write settle save" * 5 + " stop")
    operator.saves_rule, world.now_ms = saves_rule, world.now_ms + 60_000
    operator.write()
    objects, now_ms, cluster = dict(world.objects), world.now_ms, world.cluster
    seen, omitted = count(), -1
    sizes, folders = Store.sizes, Store.folders
    monkeypatch.setattr(Store, "sizes", lambda self: {k: v for k, v in sizes(self).items() if next(seen) != omitted})
    monkeypatch.setattr(Store, "folders", lambda self: [each for each in folders(self) if next(seen) != omitted])

    def left():
        world.objects, world.now_ms, world.cluster = dict(objects), now_ms, cluster.copy()
        operator.save_unchecked()
        return {name for name in world.objects if name in objects and not name.startswith(".")}

    needed = left()
    assert any("snapshot" in name for name in objects.keys() - needed)
    for omitted in range(next(seen)):
        seen = count()
        assert not needed - left(), omitted


def test_piece_that_was_acknowledged_but_not_stored_is_stored_again(operator, monkeypatch):
    """No moment is lost, so it takes no backup."""
    operator.does("start settle write")
    with monkeypatch.context() as patch:
        patch.setattr(Store, "put", lambda *_: None)
        operator.archiver[0].round()
    operator.does("write settle").must_give_the_cluster("the archive")
    assert len(Listing(operator.world.prefix).backups) == 1


def refusing_notes(monkeypatch, verb):
    allowed = getattr(Store, verb)

    def refused(self, *arguments):
        if arguments and arguments[0].startswith("."):
            raise PlaceError(self.show(arguments[0]) + " is refused (AccessDenied)")
        allowed(self, *arguments)

    monkeypatch.setattr(Store, verb, refused)


@pytest.mark.parametrize("verb", ["put", "delete"])
def test_note_that_is_refused_fails_neither_save_nor_archiver(operator, monkeypatch, verb):
    """The bucket locks young objects, or the keys reach only names that begin with kvorum-."""
    refusing_notes(monkeypatch, verb)
    operator.archivers_rule = age(30 * 86400)
    operator.does("start settle")
    for operator.saves_rule in (age(86400), age(86400), Retention(7)):
        operator.world.now_ms += 2 * 86_400_000
        operator.does("write save_unchecked settle")
        assert "backup_failure" not in operator.world.cluster.record.status()


def test_named_backup_is_restored_without_the_right_to_list_the_archive(operator, monkeypatch):
    """The archiver's user owns that folder. The names beside the backup still make fencing tokens rise."""
    operator.does("start settle write save stop restore write save")
    first, before = Listing(operator.world.prefix).backups[0], operator.world.cluster

    def refused(self):
        raise PlaceError(self.show("") + " cannot be read: Permission denied")

    monkeypatch.setattr(Store, "folders", refused)
    operator.restore(PLACE + first.name)
    assert operator.world.cluster.applied_index > before.applied_index
