"""What the status calls restorable after backups were cut or deleted, and how an operator ends a policy."""

from datetime import timedelta
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

from kvorum.app.administration.last_backup import BackupRecord
from kvorum.backup.archive import Listing
from kvorum.backup.catalogue import Moment
from kvorum.backup.lineage import has_moved
from kvorum.backup.retention import Retention
from kvorum.core.cluster import Configuration, Member
from tests.unit.backup.life import Operator
from tests.unit.backup.world import PLACE


@pytest.fixture
def operator(monkeypatch):
    found = Operator(0, monkeypatch)
    found.archivers_rule = found.saves_rule = Retention()
    found.backup_every = timedelta(days=1)
    return found


def backups(operator):
    return Listing(operator.world.prefix).backups


def cut_newest(operator, size):
    name, objects = backups(operator)[-1].name, operator.world.objects
    objects[name] = objects[name][:size]


def window(operator):
    return operator.world.cluster.record.status()["archive"]["window"]


def window_must_be_restorable(operator):
    found = window(operator)
    for version in (found["first"], found["last"]):
        assert operator.restored(moment=Moment(version=version))[2].index == version
    for time_ms in (found["since_ms"], found["until_ms"]):
        assert found["first"] <= operator.restored(moment=Moment(time_ms))[2].index <= found["last"]


@pytest.mark.parametrize("keep", [1, 2, 3])
@pytest.mark.parametrize("trouble", [None, "full"])
def test_status_follows_the_retention_of_a_save(operator, keep, trouble):
    """The archiver has stopped. All of its window goes, or the beginning; also if the save itself fails."""
    operator.does("start write settle write save settle write save settle write save settle write rounds stop write")
    before, operator.saves_rule, operator.world.trouble = window(operator), Retention(keep), trouble
    operator.save()
    assert window(operator)["first"] == backups(operator)[0].index > before["first"]
    assert window(operator)["last"] >= before["last"]
    window_must_be_restorable(operator)


def test_retention_in_a_former_prefix_leaves_the_status_alone(operator):
    """The saves go on there, beside the rest of an old archive."""
    world = operator.does("start write settle stop").world
    former, world.objects = world.objects, {}
    before = window(operator.does("write start write settle stop"))
    world.objects, operator.saves_rule = former, Retention(1)
    assert len(backups(operator.does("write save"))) == 1
    assert window(operator) == before


@pytest.mark.parametrize("size", [0, -1])
@pytest.mark.parametrize("steps", ["settle", "start settle", "start"])
def test_backup_that_was_cut_is_replaced(operator, size, steps):
    """By a running archiver, by the next one, or before that stops."""
    cut_newest(operator.does("start write settle"), size)
    copying, keeping = operator.does(steps).archiver
    if steps == "start":
        assert "cut short" in keeping.verdict(copying.run)
        assert keeping.verdict(copying.run, 10) is None
    else:
        window_must_be_restorable(operator)
    operator.must_give_the_cluster("the archiver")
    assert len(backups(operator)) == 2


def test_empty_backup_is_replaced_beside_nodes_that_tell_no_size(operator, monkeypatch):
    """As those of 0.5.0."""
    head = BackupRecord.for_archiver
    monkeypatch.setattr(BackupRecord, "for_archiver", lambda record: head(record) | {"last_backup_bytes": 0})
    cut_newest(operator.does("start write settle stop"), 0)
    operator.does("start settle").must_give_the_cluster("the archiver")


@pytest.mark.parametrize("steps", ["start rounds", "save"])
def test_empty_backup_pushes_out_no_whole_one(operator, steps):
    """The store is full, so retention runs without a new backup."""
    whole = backups(operator.does("write save"))[0]
    cut_newest(operator.does("write save"), 0)
    operator.world.trouble, operator.saves_rule, operator.archivers_rule = "full", Retention(1), Retention(1)
    operator.does(steps)
    assert whole in backups(operator)

    operator.world.trouble, operator.saves_rule = None, Retention(2)
    assert whole in backups(operator.does("write save"))


@pytest.mark.parametrize("trouble", [None, "full"])
@pytest.mark.parametrize("is_of_0_5_0", [False, True])
def test_log_names_all_that_ends_a_former_policy(operator, trouble, is_of_0_5_0):
    """The archiver was restarted with a shorter age. It frees the space without another restart."""
    world, operator.archivers_rule = operator.world, Retention(age=timedelta(days=7))
    operator.does("start write settle")
    for _ in range(3):
        world.now_ms += 600_000
        operator.does("write save settle")
    if is_of_0_5_0:
        piece = next(name for name in world.objects if "kvorum-archive/" in name)
        world.objects[f"{piece.rsplit('/', 2)[0]}/keep-for-604800s"] = b""
    world.trouble, operator.archivers_rule = trouble, Retention(age=timedelta(seconds=400))
    with capture_logs() as logs:
        operator.does("start settle")
    said = next(each for each in reversed(logs) if "policies" in each)
    assert "delete the file or object" in said["advice"]
    assert len(backups(operator)) == 4

    names = said["policies"].split(", ")
    assert len(names) == 1 + is_of_0_5_0
    world.prefix.delete(*(name.removeprefix(PLACE) for name in names))
    assert len(backups(operator.does("settle"))) == 2


@pytest.mark.parametrize(
    ("old", "new", "moved"),
    [
        ("localhost:9090", "10.0.0.5:9090", False),
        ("10.0.0.5:9090", "localhost:9090", False),
        ("10.0.0.5:9090", "10.0.0.6:9090", True),
        ("localhost:9090", "10.0.0.5:9091", True),
    ],
)
def test_single_node_is_no_copy_because_of_its_listen_address(old, new, moved):
    """A copy may not save into the original's prefix. Until 0.6.0, every single node called itself localhost."""
    source, nodes = (Configuration.of([Member(0, each, "")]) for each in (old, new))
    assert has_moved(SimpleNamespace(members=source), nodes) == moved
