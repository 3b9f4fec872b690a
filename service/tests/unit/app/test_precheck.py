"""What `kvorum check-config` says of a data directory, which it leaves as it was."""

from __future__ import annotations

import asyncio
from contextlib import closing
from types import SimpleNamespace
from typing import TYPE_CHECKING

import pytest

from kvorum.app.offline.precheck import check_directory
from kvorum.config.load import Flags, load_settings
from kvorum.core.cluster import Configuration, Member
from kvorum.core.entries import Entry, EntryBatch, EntryKind, HardState
from kvorum.core.errors import StartupError
from kvorum.storage.data_directory import DataDirectory
from kvorum.storage.wal.segmented_log import SegmentedLog

if TYPE_CHECKING:
    from pathlib import Path

    from kvorum.config.settings import Settings

ENDPOINTS = "a:9090,b:9090,c:9090"


def settings_of(path: Path, node_id: int = 1, **environment: str) -> Settings:
    """Of a node of three that is told to use this directory."""
    environment = {"KVORUM_DEPLOYMENT__REPLICA_ENDPOINTS": ENDPOINTS, **environment}
    flags = Flags(node_id=node_id, db_path=path)
    return load_settings(config_file=None, environment=environment, flags=flags)[0]


async def fill(path: Path) -> None:
    """Make this the directory of node 1."""
    directory = DataDirectory.open(path)
    members = Configuration.of(
        Member(number, f"{host}:9090", f"{host}:7090", incarnation=directory.incarnation + number - 1)
        for number, host in enumerate("abc")
    )
    directory.set_cluster_id(b"c" * 16)
    loop = asyncio.get_running_loop()
    log = SegmentedLog.open(directory.log_path, run_on_loop=loop.call_soon_threadsafe, fail=lambda _: None)
    log.start(lambda _: None, lambda _: None)
    log.append(1, HardState(2, 1), EntryBatch([Entry.create(1, 1, EntryKind.CONFIGURATION, 0, members.encode())]))
    await log.stop()
    directory.close()


@pytest.mark.slow
async def test_directory_of_another_node_is_told_before_the_node_starts(tmp_path: Path) -> None:
    """The one of this node is good, wherever a node may make a new one as well; nothing is changed or made."""
    path = tmp_path / "data"
    assert check_directory(settings_of(path)) == []
    assert not path.exists()
    await fill(path)
    before = {file: file.read_bytes() for file in path.rglob("*") if file.is_file()}

    assert check_directory(settings_of(path)) == []
    with pytest.raises(StartupError, match=r"belongs to node 1, and it was started as node 2.*--node-id 1"):
        check_directory(settings_of(path, node_id=2))
    moved = {"KVORUM_DEPLOYMENT__REPLICA_ENDPOINTS": "a:9090,elsewhere:9090,c:9090"}
    with pytest.raises(StartupError, match="belongs to node 1 at b:7090, and it was started at elsewhere:7090"):
        check_directory(settings_of(path, **moved))
    assert {file: file.read_bytes() for file in path.rglob("*") if file.is_file()} == before


def test_path_that_no_node_can_use_is_told(tmp_path: Path) -> None:
    """A file in the way, a directory of somebody else, and one that the cluster has removed."""
    (tmp_path / "file").write_text("")
    with pytest.raises(StartupError, match=r"file is not a directory; set \[database\] base_path"):
        check_directory(settings_of(tmp_path / "file" / "data"))
    with pytest.raises(StartupError, match="was not made by kvorum"):
        check_directory(settings_of(tmp_path))
    directory = DataDirectory.open(tmp_path / "data")
    directory.set_removed()
    directory.close()
    with pytest.raises(StartupError, match="the cluster has removed the data directory"):
        check_directory(settings_of(tmp_path / "data"))


def test_volume_without_the_reserve_is_a_warning(tmp_path: Path) -> None:
    """The node would start, and wait for space."""
    nearly_full = SimpleNamespace(f_blocks=2**20, f_frsize=4096, f_bavail=2**13)

    (warning,) = check_directory(settings_of(tmp_path / "data"), lambda _: nearly_full)

    assert warning.startswith("32 MiB are free on the volume")
    assert "the node would start, and take no writes" in warning


def test_warning_of_inodes_names_the_disk_that_lacks_them(tmp_path):
    """The log may be on another disk than the data directory."""
    with closing(DataDirectory.open(tmp_path / "data")) as directory:
        log = directory.log_path

    def statvfs(path):
        return SimpleNamespace(f_blocks=2**20, f_frsize=4096, f_bavail=2**19, f_files=99, f_favail=99 * (path != log))

    (warning,) = check_directory(settings_of(tmp_path / "data"), statvfs)

    assert warning.startswith(f"{log}: the disk has no inodes left")
