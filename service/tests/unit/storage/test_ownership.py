"""A directory that another user has opened. Only root can become another user, so the owner is made up."""

import errno
import os
import stat
from dataclasses import replace
from types import SimpleNamespace

import pytest

import kvorum
from kvorum.app import run
from kvorum.core.entries import HardState
from kvorum.core.errors import StartupError, StorageFailedError
from kvorum.embedded import owner_socket
from kvorum.observe import logging as node_log
from kvorum.storage import data_directory, layout, ownership, visit
from kvorum.storage.wal.segmented_log import SegmentedLog
from kvorum.storage.wal.system import REAL
from tests.support.waiting import until
from tests.unit.storage.log_under_test import entry

OWNER = SimpleNamespace(st_uid=os.geteuid() + 1, st_gid=os.getegid(), st_mode=0o660)


@pytest.fixture
def _visitor(monkeypatch):
    def made_up(path, real=layout.owner_of):
        found = real(path)
        return SimpleNamespace(**vars(OWNER), st_dev=found.st_dev, st_ino=found.st_ino)

    for module in (layout, visit, data_directory, owner_socket):
        monkeypatch.setattr(module, "owner_of", made_up)
    before = os.umask(0o077)
    yield
    os.umask(before)


def is_usable(path):
    found = path.lstat()
    needed = stat.S_IRWXG if path.is_dir() else stat.S_IRGRP | stat.S_IWGRP
    return found.st_uid == OWNER.st_uid or found.st_mode & needed == needed


def refuse(*_):
    raise PermissionError(errno.EACCES, "Permission denied")


@pytest.mark.usefixtures("_visitor")
def test_owner_can_use_every_file_that_a_visitor_leaves(tmp_path):
    """From the moment at which the database is open, for the visitor may be killed."""
    node = tmp_path / "node_0"
    with kvorum.connect(f"file:{tmp_path}") as db:
        assert all(map(is_usable, [*node.glob("kvorum.*"), *node.glob("log/*"), *node.glob("state/MANIFEST*")]))
        db.set("key", 1)
        (later := node / "state" / "later").touch()
        until(lambda: is_usable(later))
        (node / "state" / "last").touch()

    assert [path for path in node.rglob("*") if not is_usable(path)] == []


@pytest.mark.usefixtures("_visitor")
def test_links_give_nothing_away(tmp_path):
    """They may lead to any file of the visitor."""
    (private := tmp_path / "private").touch()
    directory = data_directory.DataDirectory.open(tmp_path / "node")
    (directory.path / "soft").symlink_to(private)
    (directory.path / "folder").symlink_to(tmp_path)
    (directory.path / "hard").hardlink_to(private)
    directory.close()

    assert not is_usable(private)


def test_log_opens_although_it_may_not_shorten_its_last_segment(open_log):
    """An earlier release has left that to another user."""
    entries = [entry(index, 1) for index in (1, 2, 3)]
    for each in entries:
        log = open_log(system=replace(REAL, truncate=refuse))
        log.append(each, hard_state=HardState(1, None))
        log.stop()

    assert open_log().entries() == entries


@pytest.mark.parametrize("call", ["create", "read_file"])
def test_advice_for_a_forbidden_file_is_to_change_its_owner(tmp_path, call):
    """Not to free space, and not to give up the directory."""
    options = {"run_on_loop": print, "fail": print, "segment_bytes": 1 << 20}
    SegmentedLog.open(tmp_path, **options).close()

    with pytest.raises(StorageFailedError, match=r"chown -R \d+ on the whole data directory$"):
        SegmentedLog.open(tmp_path, system=replace(REAL, **{call: refuse}), **options)


@pytest.mark.usefixtures("_visitor")
def test_link_that_takes_the_place_of_the_open_directory_gives_nothing_away(tmp_path):
    """The directory is moved while it is open, and its name then leads to the visitor's own database."""
    (other := tmp_path / "other").mkdir()
    (other / layout.LOCK).touch()
    directory = data_directory.DataDirectory.open(tmp_path / "node")
    directory.path.rename(tmp_path / "moved")
    directory.path.symlink_to(other)
    directory.close()

    assert not is_usable(other / layout.LOCK)


def test_no_file_is_made_or_overwritten_through_a_link(tmp_path):
    """Root could write anywhere."""
    (node := tmp_path / "node").mkdir()
    (private := tmp_path / "private").write_text("kept")
    (node / "kvorum.json.new").symlink_to(private)
    data_directory.DataDirectory.open(node).close()
    assert private.read_text() == "kept"

    (node / layout.LOCK).unlink()
    (node / layout.LOCK).symlink_to(tmp_path / "absent")
    with pytest.raises(StartupError, match=layout.LOCK):
        data_directory.DataDirectory.open(node)
    assert not (tmp_path / "absent").exists()


def test_root_hands_over_the_log_files_of_a_node(tmp_path, monkeypatch):
    """Also the file after a rotation. A node does not start if it cannot write its log file."""
    handed = []
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(ownership, "hand_over", lambda path, _: handed.append(path))
    path = tmp_path / "logs" / "kvorum.log"

    def open_and_rotate(_level, directory, on_open):
        file = node_log._open_file(directory / path.name, on_open)
        file.doRollover()
        file.close()

    monkeypatch.setattr(run, "configure_logging", open_and_rotate)
    run._begin_log(SimpleNamespace(log_directory=path.parent, logging=SimpleNamespace(log_level="info")))

    assert handed == [path.parent, path, path]


def test_each_new_directory_is_synced_in_its_parent(tmp_path, monkeypatch):
    """A power cut that took the topmost one would take all data with it."""
    synced = []
    monkeypatch.setattr(ownership, "sync_directory", lambda path: synced.extend(path.iterdir()))
    ownership.make_directories(tmp_path / "a/b/c")
    assert synced == [tmp_path / "a", tmp_path / "a/b", tmp_path / "a/b/c"]


@pytest.mark.parametrize("number", [errno.EACCES, errno.EINVAL, errno.EIO])
def test_only_a_failing_disk_stops_the_making_of_directories(tmp_path, monkeypatch, number):
    """A parent may have the mode 733, and the file system of --log-dir may sync no directories."""

    def fail(_path):
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(ownership, "sync_directory", fail)
    if number == errno.EIO:
        with pytest.raises(OSError, match="Input/output error"):
            ownership.make_directories(tmp_path / "a/b")
    else:
        ownership.make_directories(tmp_path / "a/b")
        assert (tmp_path / "a/b").is_dir()
