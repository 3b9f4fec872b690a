"""An operator's life on one prefix, by chance and on virtual time; and single stories in the same world."""

import pytest

from kvorum.archiver import keeper
from kvorum.backup.archive import Listing
from kvorum.backup.catalogue import ArchiveError, Catalogue, Moment, Timeline
from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.names import Policy
from kvorum.backup.retention import Retention
from kvorum.backup.source import find_backup
from kvorum.backup.tail import Tail
from tests.unit.backup.life import KEYS, Operator
from tests.unit.backup.world import PLACE

SEEDS = range(16)


@pytest.fixture
def operator(monkeypatch):
    return Operator(0, monkeypatch)


@pytest.mark.extended(after=3)
@pytest.mark.slow
@pytest.mark.essential(cases=1)
@pytest.mark.parametrize("seed", SEEDS)
def test_green_means_restorable_and_each_restore_is_a_state_that_its_cluster_had(seed, monkeypatch):
    """And no kept moment is lost, and fencing tokens rise."""
    Operator(seed, monkeypatch).live()


def archiver_ignores_other_clusters(monkeypatch):
    """The names of backups alone choose the cluster, and an old backup of its own is enough for the archiver."""
    doubt = Catalogue.doubt

    def by_backups(catalogue, _cluster_id=None):
        timelines = [type(each)(each.cluster_id, each.backups) for each in catalogue._timelines.values()]
        return doubt(Catalogue(timelines, catalogue._notes)) or (
            "set back" if catalogue.last_saver and catalogue.set_back(catalogue.last_saver.cluster_id) else None
        )

    monkeypatch.setattr(Catalogue, "doubt", by_backups)
    monkeypatch.setattr(keeper.Keeper, "_rival", property(lambda _: None, lambda *_: None), raising=False)
    trusted = keeper.Keeper._is_trusted

    def is_trusted(self, run, backup, backups):
        return not (self._to.keys or any(each.encrypted for each in backups)) or trusted(self, run, backup, backups)

    monkeypatch.setattr(keeper.Keeper, "_is_trusted", is_trusted)


def joint_is_assumed(monkeypatch):
    """The term is the same after a copy of the volume, so to compare only that is to compare nothing."""
    monkeypatch.setattr(Tail, "_joint", lambda *_: 0)


def other_policies_are_ignored(monkeypatch):
    monkeypatch.setattr(Policy, "among", lambda own, _: [own])


def oldest_moment_loses_its_backup(monkeypatch):
    def by_age(timeline, age_ms, _saved, now_ms, _cluster_ms):
        return [each for each in timeline.backups if each.time_ms < now_ms - age_ms]

    monkeypatch.setattr(Timeline, "_needless", by_age)


def keys_are_ignored(monkeypatch):
    monkeypatch.setattr(keeper.Keeper, "_is_trusted", lambda *_: True)


def prefix_has_no_highest_version(monkeypatch):
    monkeypatch.setattr(Catalogue, "highest_version", 0)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("bug", "said"),
    [
        (archiver_ignores_other_clusters, "another cluster"),
        (joint_is_assumed, "never existed"),
        (other_policies_are_ignored, "kept .* is lost"),
        (oldest_moment_loses_its_backup, "kept moment is lost"),
        (keys_are_ignored, "cannot be opened"),
        (prefix_has_no_highest_version, "tokens fall"),
    ],
)
def test_the_lives_catch_a_seeded_bug(bug, said, monkeypatch):
    """The same seeds that pass without it."""
    bug(monkeypatch)
    with pytest.raises((AssertionError, SnapshotFileError), match=said):
        list(map(Operator.live, (Operator(seed, monkeypatch) for seed in SEEDS)))


def test_restored_cluster_without_a_backup_is_not_passed_over(operator):
    """Its archiver has stored pieces, and was killed. The error says how to get the cluster before it."""
    operator.does("start write settle stop restore write start")
    with pytest.raises(SnapshotFileError, match="ran last, but no backup of it.*--at end"):
        operator.restored()
    operator.does("move_back start write settle").must_give_the_cluster("the original")


def test_save_notices_volumes_that_were_set_back_until_it_has_passed_the_old_log(operator):
    """There is no archiver. A restore would otherwise take the higher version, of the log that was given up."""
    operator.does("copy_volume write write write save move_back save")
    assert operator.world.cluster.record.status()["last_backup"]["doubtful"]
    with pytest.raises(SnapshotFileError, match="set back to a copy"):
        operator.restored()
    operator.does("write " * 30 + "save").must_give_the_cluster("the second log")


def test_archiver_that_stops_takes_the_backup_that_a_restore_needs(operator):
    """Without the time for it, it says that nothing can be restored."""
    copying, keeping = operator.does("start write").archiver
    copying.round(flush=True)
    assert "no backup" in keeping.verdict(copying.run)
    assert keeping.verdict(copying.run, 10) is None
    operator.must_give_the_cluster("the exit code")


def test_relocated_cluster_succeeds_itself(operator):
    """`member relocate` keeps the first half of the id."""
    operator.does("start write settle")
    operator.world.cluster.cluster_id = operator.world.cluster.cluster_id[:8] + b"relocate"
    operator.does("write settle").must_give_the_cluster("the relocated cluster")


def test_restart_takes_a_backup_only_if_the_keys_have_changed(operator):
    """Also if a save has the new key already, and the pieces after it have the old one."""
    operator.archivers_rule = operator.saves_rule = Retention(9)
    operator.key = KEYS[1]
    operator.does("start write settle stop start write settle")
    assert len(Listing(operator.world.prefix).backups) == 1
    operator.key = KEYS[2]
    operator.does("save write")
    operator.archiver[0].round()
    operator.does("start settle").must_give_the_cluster("the new key")


@pytest.mark.parametrize("step", ["settle", "save"])
def test_retention_needs_no_write(operator, step):
    """The store is full, and the operator lowers the policy."""
    operator.saves_rule = operator.archivers_rule = Retention()
    operator.does("write save write save write save start settle")
    operator.world.trouble, operator.saves_rule = "full", Retention(1)
    operator.archivers_rule = Retention(1) if step == "settle" else Retention()
    operator.does(f"write start {step}")
    assert len(Listing(operator.world.prefix).backups) == 1


@pytest.mark.parametrize("reads_backup_first", [False, True])
def test_retention_is_named_when_it_takes_the_files_of_a_restore(operator, reads_backup_first):
    """And the error offers what can be restored now."""
    operator.archivers_rule, operator.saves_rule = Retention(), Retention(1)
    operator.does("start settle write settle write settle")
    backup = find_backup(PLACE, replay=True)
    saved = backup.verify().manifest if reads_backup_first else None
    operator.does("write settle save")
    [left] = Listing(operator.world.prefix).backups
    with pytest.raises(ArchiveError, match=f"retention.* has deleted {backup.name}.*version {left.index}"):
        list(backup.tail.batches(saved) if saved else backup.chunks())


@pytest.mark.slow
def test_idle_archive_follows_within_a_share_of_the_quiet_time_and_says_what_to_type(operator):
    """At few pieces: an hour of rounds every five seconds."""
    operator.does("start settle write rounds")
    world, began = operator.world, operator.world.now_ms
    while world.now_ms < began + 3_600_000:
        world.now_ms += 5000
        operator.archiver[0].round()
        assert world.now_ms - operator.archiver[0].run.stored[1] <= 10_000 + (world.now_ms - began) / 4
    assert len(world.objects) < 45
    with pytest.raises(ArchiveError, match="ends at .* --at end"):
        operator.restored(moment=Moment(world.now_ms + 1))
