"""Relocating one data directory: what stays, what is refused, and what an interruption leaves."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from structlog.testing import CapturingLogger

from kvorum.app.offline.relocate import relocate
from kvorum.config.load import Flags, load_settings
from kvorum.core.cluster import Configuration, Member
from kvorum.core.entries import EntryKind, HardState
from kvorum.core.errors import StartupError
from kvorum.core.peer_note import PeerNote
from kvorum.storage.data_directory import DataDirectory
from kvorum.storage.peer_notes import PeerNotesFile
from kvorum.storage.wal.segmented_log import SegmentedLog
from tests.support.volumes import small_volume
from tests.unit.storage.log_under_test import LogUnderTest, entry

CLUSTER = bytes(range(16))


@pytest.fixture
def path(tmp_path):
    """Node 1 of two, with a vote and six entries."""
    with closing(DataDirectory.open(tmp_path / "data")) as directory:
        directory.set_cluster_id(CLUSTER)
    members = [Member(0, "a:9090", "a:7090", True, 5), Member(1, "b:9090", "b:7090", True, directory.incarnation)]
    log = LogUnderTest(directory.log_path)
    log.append(entry(1, 1, Configuration.of(members).encode(), EntryKind.CONFIGURATION), hard_state=HardState(4, 0))
    log.fill(2, 6)
    log.stop()
    return directory.path


def move(path, hosts="xy", node_id=1, **environment):
    listed = {"KVORUM_DEPLOYMENT__REPLICA_ENDPOINTS": ",".join(f"{host}:9090" for host in hosts)}
    environment = (environment or listed) | {"KVORUM_WAL__SEGMENT_BYTES": "1048576"}
    settings, _ = load_settings(config_file=None, environment=environment, flags=Flags(node_id=node_id, db_path=path))
    return relocate(settings, lambda _: None)


def state(path):
    """Cluster id, peer endpoints, and what must not change."""
    with closing(DataDirectory.open(path)) as directory:
        directory.tidy()
        log = SegmentedLog.open(directory.log_path, run_on_loop=print, fail=print, segment_bytes=1 << 20)
        with closing(log):
            ((_, members),) = log.recovered.configurations
            seats = [(member.node_id, member.voter, member.incarnation) for member in members.members]
            kept = (log.recovered.hard_state, log.recovered.terms, log.read(2, 6, 1 << 20), seats)
    assert sorted(found.name for found in path.glob("log*")) == ["log"]
    return directory.cluster_id, [member.peer_endpoint for member in members.members], kept


def test_relocation_changes_addresses_and_cluster_id_only(path, tmp_path) -> None:
    """Entries, term, vote and members stay. Each list gives another id, whatever list came before."""
    _, _, kept = state(path)
    other = shutil.copytree(path, tmp_path / "other")

    assert move(path, "ab") == (CLUSTER, False)
    cluster_id, changed = move(path)

    assert changed
    assert state(path) == (cluster_id, ["x:7090", "y:7090"], kept)
    assert len({CLUSTER, cluster_id, move(other, "xz").cluster_id}) == 3
    assert move(other).cluster_id == cluster_id


def test_pod_is_relocated_to_the_names_of_its_statefulset(path) -> None:
    """As after its volume was restored into another namespace."""
    move(path, node_id=None, KVORUM_DISCOVERY__METHOD="kubernetes", POD_NAME="kv-1", POD_NAMESPACE="new")

    assert state(path)[1] == [f"kv-{number}.kv-headless.new.svc.cluster.local.:7090" for number in (0, 1)]


@pytest.mark.parametrize(("hosts", "node_id", "why"), [("xy", 0, "belongs to node 1, not 0"), ("x", 0, "node 1")])
def test_relocation_that_does_not_fit_changes_nothing(path, hosts, node_id, why) -> None:
    """A directory stays with its node id, and every member needs an address."""
    before = state(path)

    with pytest.raises(StartupError, match=why):
        move(path, hosts, node_id)

    assert state(path) == before


def test_relocation_interrupted_at_any_rename_is_finished_by_another_run(path, tmp_path, monkeypatch) -> None:
    """Each state that a crash can leave opens with a whole log, and ends like the run that was not interrupted."""
    images, rename = [], Path.rename

    def renamed(old, new):
        images.append(shutil.copytree(path, tmp_path / f"image{len(images)}"))
        rename(old, new)
        images.append(shutil.copytree(path, tmp_path / f"image{len(images)}"))

    with monkeypatch.context() as patch:
        patch.setattr(Path, "rename", renamed)
        move(path)

    assert len(images) == 6
    for image in images:
        move(image)
        assert state(image) == state(path)


def test_relocation_keeps_the_notes_on_peers(path) -> None:
    """Without them, a reverted volume could go unnoticed."""
    notes = (PeerNote(0, 5, 1, 6, is_older_copy=False),)
    with closing(DataDirectory.open(path)) as directory:
        file = PeerNotesFile(directory, CapturingLogger())
        file.write(notes)
        asyncio.run(file.close())

    move(path)

    with closing(DataDirectory.open(path)) as directory:
        assert PeerNotesFile(directory, CapturingLogger()).read() == notes


def test_linked_log_is_relocated_on_its_disk(path, tmp_path) -> None:
    """The link leads to the root of another file system."""
    _, _, kept = state(path)
    with small_volume(tmp_path / "fast", 64 << 20) as disk:
        shutil.copytree(path / "log", disk, dirs_exist_ok=True)
        shutil.rmtree(path / "log")
        (path / "log").symlink_to(disk)

        cluster_id, _ = move(path)

        assert state(path) == (cluster_id, ["x:7090", "y:7090"], kept)
        assert (path / "log").readlink() == disk


def test_mounted_log_is_refused_before_anything_changes(path, tmp_path) -> None:
    """A bind mount has the device of the directory above it."""
    with small_volume(tmp_path / "volume", 64 << 20) as volume:
        path = shutil.copytree(path, volume / "data")
        subprocess.run(["mount", "--bind", path / "log", path / "log"], check=True)
        before = {file: file.read_bytes() for file in path.rglob("*.*")}

        with pytest.raises(StartupError, match="log is a mount point"):
            move(path)

        assert {file: file.read_bytes() for file in path.rglob("*.*")} == before
        assert move(path, "ab") == (CLUSTER, False)
