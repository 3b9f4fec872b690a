"""A log and a store behind links: they stay on their disks, nothing of them is left over, and other files stay."""

from __future__ import annotations

import os
import shutil
from contextlib import closing, contextmanager

import pytest

from kvorum.core.errors import StartupError
from kvorum.storage.data_directory import DataDirectory
from kvorum.storage.rocksdict_engine import RocksdictEngine
from kvorum.storage.staging import StagedStores
from kvorum.storage.wal.layout import segment_name
from tests.support.volumes import small_volume

CLUSTER = bytes(range(16))
FOREIGN = {"lost+found", "notes.log"}
OLD_LOG = {segment_name(2): "old", segment_name(3): "old"}
NEW_LOG = {segment_name(1): "new", segment_name(2): "new"}


def put(folder, files):
    for name, text in files.items():
        (folder / name).write_text(text)


def names(folder):
    """What a disk holds beside the foreign files, which must be there."""
    found = {entry.name for entry in folder.iterdir()}
    assert found >= FOREIGN
    return found - FOREIGN


@contextmanager
def started(machine):
    with closing(DataDirectory.open(machine / "data")) as directory:
        directory.tidy()
        yield directory


@pytest.fixture(params=["relative", "absolute"])
def machine(request, tmp_path):
    """Holds the data directory and two disks. The links were there before the first start."""
    machine = tmp_path / "machine"
    (machine / "data").mkdir(parents=True)
    for name, disk in (("log", machine / "fast"), ("state", machine / "large")):
        (disk / "lost+found").mkdir(parents=True)
        (disk / "notes.log").touch()
        (machine / "data" / name).symlink_to(disk if request.param == "absolute" else f"../{disk.name}")
    with started(machine) as directory:
        directory.set_cluster_id(CLUSTER)
    put(machine / "fast", OLD_LOG)
    put(machine / "large", {"CURRENT": "old"})
    return machine


def crashes(machine, work):
    """Does the work, and then puts the machine back to its state after each change of a name, and after each sync."""
    images, copying = [], []

    def watched(call):
        def copy_after(*arguments, **options):
            call(*arguments, **options)
            if not copying:
                copying.append(True)
                images.append(shutil.copytree(machine, machine.with_name(str(len(images))), symlinks=True))
                copying.clear()

        return copy_after

    with started(machine) as directory, pytest.MonkeyPatch.context() as patch:
        for name in ("mkdir", "symlink", "rename", "unlink", "rmdir", "fsync"):
            patch.setattr(os, name, watched(getattr(os, name)))
        work(directory)
    for image in images:
        shutil.rmtree(machine)
        yield image.rename(machine)


def install(directory):
    store = directory.new_store_path()
    put(directory.store_route(store), {"CURRENT": "new"})
    directory.set_store(store, None)
    directory.remove_other_stores()


@pytest.mark.slow
def test_crash_while_the_log_is_replaced_leaves_a_whole_log_behind_the_same_link(machine):
    """The new log never has the old id."""
    link, seen = (machine / "data/log").readlink(), []
    for _ in crashes(machine, lambda directory: directory.replace_log(lambda path: put(path, NEW_LOG), bytes(16))):
        with started(machine) as directory:
            seen.append({name: (directory.log_path / name).read_text() for name in names(machine / "fast")})
            assert seen[-1] == OLD_LOG or (seen[-1], directory.cluster_id) == (NEW_LOG, bytes(16))
            assert [each.readlink() for each in directory.path.glob("log*")] == [link]
    assert (seen[0], seen[-1]) == (OLD_LOG, NEW_LOG)


@pytest.mark.slow
def test_crash_during_two_installs_leaves_one_store_on_the_linked_disk(machine):
    """The second store lies beside the first, not in it."""
    for _ in crashes(machine, lambda directory: (install(directory), install(directory))):
        with started(machine) as directory:
            store = directory.state_path
            assert (store / "CURRENT").read_text() == ("old" if store.name == "state" else "new")
            assert names(machine / "large") == {"CURRENT" if store.name == "state" else store.resolve().name}
            assert list(directory.path.glob("state*")) == [store]
    assert store.name == "state.2"


async def test_every_file_of_a_real_store_is_deleted(machine):
    """Behind a link, files are known by their names."""
    (machine / "large/CURRENT").unlink()
    with started(machine) as directory:
        StagedStores(directory, RocksdictEngine.open).close()
        with closing(StagedStores(directory, RocksdictEngine.open)) as stores:
            batch = stores.engine.batch()
            batch.put(b"key", b"old")
            stores.engine.write(batch)
            await stores.begin()
            await stores.begin()
            await stores.commit(None)
            await stores.settle()

    assert names(machine / "large") == {directory.state_path.resolve().name}


def test_directory_that_an_earlier_release_left_stuck_opens(machine):
    """That release put the new log and the new store into the data directory, and could not delete the links."""
    data = machine / "data"
    with started(machine) as directory:
        (data / "state.1").mkdir()
        directory.set_store(data / "state.1", None)
    (data / "log").rename(data / "log.old")
    (data / "log").mkdir()
    put(data / "log", NEW_LOG)

    with started(machine):
        assert {file.name for file in (data / "log").iterdir()} == set(NEW_LOG)
        assert names(machine / "fast") == names(machine / "large") == set()


def test_second_link_to_the_current_store_deletes_nothing(machine):
    """The store is reached through the link of its predecessor."""
    with started(machine) as directory:
        (machine / "data/state.1").symlink_to("state")
        directory.set_store(machine / "data/state.1", None)
    with started(machine) as directory:
        assert (directory.state_path / "CURRENT").read_text() == "old"
        install(directory)
        assert (directory.state_path / "CURRENT").read_text() == "new"


def test_clearing_keeps_the_links(machine):
    """As at each start of a node that belongs to no cluster yet."""
    with started(machine) as directory:
        directory.set_cluster_id(None)
        directory.clear()

    assert names(directory.log_path) == names(directory.state_path) == set()


@pytest.mark.parametrize("is_linked_itself", [False, True])
def test_directory_that_is_set_aside_passes_its_disks_on(machine, is_linked_itself):
    """Its own files stay until it is deleted."""
    if is_linked_itself:
        (machine / "data").symlink_to((machine / "data").rename(machine / "volume"))
    with started(machine) as directory:
        directory.set_removed()
        aside = directory.set_aside()
    with started(machine) as directory:
        directory.clear()
        assert (aside / "state/CURRENT").exists()
        assert directory.remove_aside()
        directory.pin.check()

    assert names(machine / "fast") == {directory.log_path.resolve().name}
    assert names(machine / "large") == {directory.state_path.resolve().name}
    assert not os.path.lexists(aside)


@pytest.mark.parametrize("user", ["itself", "another node", "a damaged node"])
def test_link_that_was_set_aside_spares_a_disk_with_a_new_use(tmp_path, user):
    """0.10.0 never deleted such a link, so the operator may have emptied its disk and used it again."""
    volume = tmp_path / "volume"
    with closing(DataDirectory.open(volume)) as directory:
        directory.set_cluster_id(CLUSTER)
    put(volume / "log", OLD_LOG)
    (tmp_path / "data.removed").symlink_to(volume)
    if user == "itself":
        (tmp_path / "data").symlink_to(volume)
    if user == "a damaged node":
        put(volume, {"kvorum.json": "{"})
    files = set(volume.rglob("*"))

    with started(tmp_path) as directory, pytest.raises(OSError, match="delete only the link"):
        directory.remove_aside()

    assert set(volume.rglob("*")) == files


@pytest.mark.parametrize("name", ["data", "data/log", "data/state", "data/store.json", "data/kvorum.json"])
def test_link_that_leads_nowhere_is_no_empty_node(machine, name):
    """Its disk may only be unmounted."""
    if (machine / name).exists():
        (machine / name).rename(machine / "away")
    (machine / name).symlink_to(machine / "unmounted")

    for use in (DataDirectory.look, DataDirectory.open):
        with pytest.raises(StartupError, match=f"{name} is a link to .*unmounted, which is missing"):
            use(machine / "data")


def test_log_and_store_in_one_directory_are_refused(machine):
    """RocksDB would delete the log."""
    (machine / "data/state").unlink()
    (machine / "data/state").symlink_to("../fast")

    with pytest.raises(StartupError, match="lead to the same directory"):
        DataDirectory.open(machine / "data")


def test_new_directory_refuses_links_to_data(machine):
    """It would clear them."""
    (machine / "data/kvorum.json").unlink()

    with pytest.raises(StartupError, match=r"it holds log, state, with links to the files in .*fast and .*large"):
        DataDirectory.open(machine / "data")


def test_mounted_store_is_emptied_once_it_is_replaced(tmp_path):
    """A mount point cannot be deleted."""
    with small_volume(tmp_path / "data/state", 1 << 20) as disk:
        with started(tmp_path) as directory:
            put(disk, dict.fromkeys([*FOREIGN, "CURRENT"], "old"))
            install(directory)
        with started(tmp_path):
            assert names(disk) == set()
