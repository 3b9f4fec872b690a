"""A prefix with encrypted backups takes no plain file, from a save or from an archiver."""

import pytest

from kvorum.backup.destination import Destination, PlainFileError
from kvorum.backup.retention import Retention
from tests.unit.backup.life import KEYS, Operator
from tests.unit.backup.world import PLACE


@pytest.fixture
def operator(monkeypatch):
    operator = Operator(0, monkeypatch)
    operator.key, operator.saves_rule = KEYS[1], Retention(4)
    return operator


def test_plain_save_writes_nothing_and_deletes_nothing(operator, capsys):
    """Also under a name of its own. The cluster hears of the failure, in case it is that of a job."""
    before = dict(operator.does("write save wait write save").world.objects)
    operator.key, operator.saves_rule = None, Retention(1)

    with pytest.raises(SystemExit, match="1"):
        operator.save_unchecked()
    with pytest.raises(PlainFileError):
        Destination(PLACE + "by-hand.snap").write(operator.world.cluster.chunks())

    assert "Add --encrypt-to" in capsys.readouterr().err
    assert operator.world.objects == before
    assert operator.world.cluster.record.status()["backup_failure"]


def test_plain_archiver_does_not_begin(operator):
    """Its error ends the command."""
    before = dict(operator.does("write save write").world.objects)
    operator.key = None

    with pytest.raises(PlainFileError):
        operator.start()
    assert operator.world.objects == before


def test_plain_archiver_stops_storing_after_an_encrypted_save(operator):
    """It reports why. With the key, the archive goes on without a gap."""
    operator.key = None
    operator.does("start write settle")
    operator.key = KEYS[1]
    before = set(operator.does("write save").world.objects)

    operator.does("write rounds write rounds")
    assert {name for name in operator.world.objects.keys() - before if ".zst" in name} == set()
    assert "takes no plain file" in operator.world.cluster.record.status()["archive"]["failure"]

    operator.does("start settle").must_give_the_cluster("the archiver")
