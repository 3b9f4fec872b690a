"""The archiver beside another one, and volumes that were set back."""

from datetime import timedelta

import pytest
from typer.testing import CliRunner

from kvorum.admin.client import AdminError
from kvorum.app.administration.last_backup import HOLD_S
from kvorum.backup.archive import Listing
from kvorum.backup.catalogue import Moment
from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.retention import Retention
from kvorum.cli.commands import app
from tests.unit.backup.life import KEYS, Operator


@pytest.fixture
def operator(monkeypatch):
    found = Operator(0, monkeypatch)
    found.archivers_rule = found.saves_rule = Retention()
    found.backup_every, found.key = timedelta(days=1), KEYS[1]
    return found.does("start write settle")


def backups(operator):
    return len(Listing(operator.world.prefix).backups)


@pytest.mark.parametrize("steps", ["stop start", "start", "save stop write start", "stop write save write start"])
def test_restart_takes_no_backup(operator, steps):
    """Stopped or killed, also with a save in between."""
    operator.does(f"write rounds {steps} write settle").must_give_the_cluster("the archive")
    assert backups(operator) == 1 + steps.count("save")


@pytest.mark.parametrize("key", [KEYS[1], KEYS[2]])
def test_rollout_runs_two_archivers_for_a_while(operator, key):
    """With the same key it takes no backup."""
    old, operator.key = operator.archiver, key
    new = operator.does("write start").archiver
    for operator.archiver in [old, new] * 4:
        operator.does("write rounds")
    operator.does("write settle settle").must_give_the_cluster("the new archiver")
    assert (backups(operator) == 1) == (key is KEYS[1])


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize("beyond", [0, 3])
@pytest.mark.parametrize("start", ["start", ""])
def test_set_back_log_that_is_cut_at_the_archives_end_is_not_joined(operator, beyond, start):
    """No node can compare the archive's last entry then. It happens twice, to a new or a running archiver."""
    world = operator.world
    for _ in range(2):
        copy = world.cluster.copy()
        operator.does("write settle").archiver[0].round(flush=True)
        end = Listing(world.prefix).histories[0].timeline.last
        world.cluster, operator.is_simple = copy, False
        while copy.applied_index < end + beyond:
            copy.write()
        copy.first_index = end + 1
        operator.does(f"{start} settle write settle")
        operator.must_give_the_cluster("the second log")
        for version in range(end - 2, copy.applied_index + 1):
            operator.must_be_a_state_or_a_refusal(moment=Moment(version=version))
        with pytest.raises(SnapshotFileError, match="has a gap"):
            operator.restored("memory/" + Listing(world.prefix).backups[0].name, Moment())


def test_status_names_the_present_failure_at_once(operator, monkeypatch):
    """The nodes are back, and now the store is full."""

    def silent(*_):
        message = "no node answers over HTTP"
        raise AdminError(message)

    with monkeypatch.context() as patch:
        patch.setattr(operator.world, "open", silent)
        operator.archiver[0].round()
    operator.world.trouble = "full"
    operator.does("write").archiver[0].round()
    assert "the store is full" in operator.world.cluster.record.status()["archive"]["failure"]


@pytest.mark.parametrize(("every", "every_s"), [("10m", 600), ("2h", HOLD_S / 3)])
def test_rounds_are_frequent_enough_to_renew_the_nodes_hold(tmp_path, monkeypatch, every, every_s):
    """Whatever ``--every`` says. The command ends where it would begin its rounds."""

    def supervisor(pause_s, *_):
        raise SystemExit(int(pause_s))

    monkeypatch.setattr("kvorum.cli.archive.Supervisor", supervisor)
    assert CliRunner().invoke(app, ["archive", f"{tmp_path}/", "--every", every]).exit_code == every_s
