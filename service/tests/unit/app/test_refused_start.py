"""Whatever file a data directory lacks, it opens with all its data, or it is refused and stays as it was."""

from __future__ import annotations

import asyncio
import os
import shutil
import socket
import sys
from contextlib import closing
from subprocess import PIPE

import pytest

import kvorum
from kvorum.app.node import Node
from kvorum.app.offline.relocate import relocate
from kvorum.app.offline.repair import drop_last_group
from kvorum.app.space import open_node
from kvorum.config.load import Flags, load_settings
from kvorum.core.cluster import Configuration, Member
from kvorum.core.codec import TAG_BYTES, encode_operation
from kvorum.core.engines import DEFAULT, ENGINES
from kvorum.core.entries import EntryKind, HardState
from kvorum.core.errors import StartupError, StorageFailedError
from kvorum.core.operations import Mutation, MutationKind
from kvorum.restore.directory_snapshot import directory_snapshot
from kvorum.statemachine.executor import KvStoreExecutor
from kvorum.statemachine.rows.layout import FORMAT_KEY
from kvorum.storage.data_directory import DataDirectory
from kvorum.storage.engines import open_engine
from kvorum.testing.ports import find_free_ports
from tests.support.fork_server import spawn
from tests.support.tools import as_params
from tests.support.volumes import fill, small_volume
from tests.unit.storage.log_under_test import LogUnderTest, entry

APPLIED, WRITTEN = 30, 50
REFUSED = (StartupError, StorageFailedError)
NEEDED = ("kvorum.json", "store.json", "log", "log/*", "state.1", "state.1/CURRENT", "MANIFEST-*", "*.sst")


def make_directory(path, engine_name=DEFAULT, peer="a:7090"):
    """A store of three tables, a log that goes on after it, and what an install and a relocation have left."""
    with closing(DataDirectory.open(path)) as directory:
        directory.use_engine(engine_name)
        members = Configuration.of([Member(0, "a:9090", peer, incarnation=directory.incarnation)])
        entries = [entry(1, 2, members.encode(), EntryKind.CONFIGURATION)]
        for index in range(2, WRITTEN + 1):
            mutation = Mutation(MutationKind.SET, b"", b"key%d" % index, b"v" * 700)
            entries.append(entry(index, 2, bytes(TAG_BYTES) + encode_operation(mutation)))
        store = directory.new_store_path()
        with closing(open_engine(engine_name, directory.store_route(store))) as engine:
            executor = KvStoreExecutor(engine)
            for first in range(0, APPLIED, 10):
                executor.apply_group(entries[first : first + 10])
                engine.flush()
        directory.set_store(store, None)
        directory.remove_other_stores()
        directory.set_cluster_id(b"c" * 16)
    log = LogUnderTest(path / "log")
    for each in entries:
        log.append(each, hard_state=HardState(2, 0))
    log.log.drop_before(APPLIED + 1)
    log.stop()
    for leftover in ("state.2", "log.new"):
        (path / leftover).mkdir()
        (path / leftover / "file").write_text("left")
    return path


def files_of(path):
    found = (each for each in path.rglob("*") if each.name != "kvorum.lock")
    return {str(each.relative_to(path)): each.is_file() and each.read_bytes() for each in found}


def remove(path):
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink()


def empty(path):
    if path.is_dir():
        shutil.rmtree(path)
        path.mkdir()
    else:
        os.truncate(path, 0)


def halve(path):
    for file in path.iterdir() if path.is_dir() else [path]:
        os.truncate(file, len(file.read_bytes().rstrip(b"\0")) // 2)


def start(path, engine=DEFAULT, node_id=None, **more):
    named = {"DATABASE__ENGINE": engine, "WAL__SEGMENT_BYTES": "1048576", **more}
    environment = {f"KVORUM_{name}": value for name, value in named.items()}
    settings, _ = load_settings(config_file=None, environment=environment, flags=Flags(db_path=path, node_id=node_id))
    with closing(asyncio.new_event_loop()) as loop:
        node = Node(settings, loop, pytest.fail)
        held = node.executor.applied_index, node.log.recovered.last_index, node.executor.get(b"", b"key2")
        node.halt()
    assert held == (APPLIED, WRITTEN, b"v" * 700)


def save(path, _engine):
    assert list(directory_snapshot(path))


def repair(path, _engine):
    drop_last_group(path)


def move(path, _engine):
    environment = {"KVORUM_DEPLOYMENT__REPLICA_ENDPOINTS": "x:9090,y:9090", "KVORUM_WAL__SEGMENT_BYTES": "1048576"}
    settings, _ = load_settings(config_file=None, environment=environment, flags=Flags(db_path=path, node_id=0))
    assert relocate(settings, lambda _: None).changed


@pytest.mark.slow
@pytest.mark.parametrize("engine", as_params(ENGINES))
@pytest.mark.parametrize("harm", [remove, halve, pytest.param(empty, marks=pytest.mark.extended)])
@pytest.mark.parametrize("use", [start, save, repair])
def test_directory_with_a_harmed_file_opens_or_stays_unchanged(tmp_path, engine, harm, use):
    """Every file and subdirectory in turn. Only those without data may be harmed with no refusal."""
    whole, path = make_directory(tmp_path / "whole", engine), tmp_path / "harmed"
    newest_segment = str(max(whole.glob("log/*")).relative_to(whole))
    for name in files_of(whole):
        shutil.rmtree(path, ignore_errors=True)
        shutil.copytree(whole, path)
        harm(path / name)
        before = files_of(path)
        if any(map((path / name).match, NEEDED)) and (use, name) != (repair, newest_segment):
            with pytest.raises(REFUSED):
                use(path, engine)
            assert files_of(path) == before, name
        else:
            use(path, engine)


@pytest.mark.parametrize("name", ["store.json", "state.1", "state.1/CURRENT"])
def test_embedded_database_names_the_missing_file_and_opens_once_it_is_back(tmp_path, name):
    """Nothing has taken the place of the file, so moving it back is enough."""
    path = make_directory(tmp_path / "node_0")
    (path / name).rename(tmp_path / "aside")
    before = files_of(path)
    with pytest.raises(Exception, match=f"node_0/{name} is missing.*give the node its files back"):
        kvorum.connect(f"file:{tmp_path}")
    assert files_of(path) == before

    (tmp_path / "aside").rename(path / name)
    start(path)
    assert sorted(each.name for each in path.iterdir() if each.is_dir()) == ["log", "state.1"]


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ({"node_id": 1, "DEPLOYMENT__REPLICA_ENDPOINTS": "a:9090,b:9090"}, "started as node 1"),
        ({"node_id": 0, "DEPLOYMENT__REPLICA_ENDPOINTS": "c:9090,b:9090"}, "started at c:7090"),
        ({"CONSENSUS__ALGORITHM": "paxos"}, "runs raft"),
        ({"engine": "aiorocksdb"}, "written by rocksdict"),
        ({"TLS__CERT_FILE": __file__, "TLS__KEY_FILE": __file__}, "test_refused_start.py"),
    ],
)
def test_start_with_wrong_settings_changes_nothing(tmp_path, settings, reason):
    """The directory is whole, but not for this node."""
    before = files_of(make_directory(tmp_path))
    with pytest.raises(StartupError, match=reason):
        start(tmp_path, **settings)
    assert files_of(tmp_path) == before


@pytest.mark.parametrize("kind", ["client_port", "peer_port", "http_port"])
async def test_start_on_a_taken_port_changes_nothing(tmp_path, kind):
    """The node would otherwise open its files first, and might even elect itself."""
    environment = {
        "KVORUM_DEPLOYMENT__REPLICA_ENDPOINTS": ",".join(f"127.0.0.1:{port}" for port in find_free_ports(2)),
        "KVORUM_DEPLOYMENT__LISTEN": "127.0.0.1",
    }
    settings, _ = load_settings(config_file=None, environment=environment, flags=Flags(db_path=tmp_path, node_id=0))
    before = files_of(await asyncio.to_thread(make_directory, tmp_path, peer=settings.peer_endpoints[0]))
    port = getattr(settings, kind)
    with socket.create_server(("127.0.0.1", port)), pytest.raises(StartupError, match=f"port {port}.*another process"):
        await open_node(settings, pytest.fail, asyncio.Event())
    assert files_of(tmp_path) == before


def test_store_of_a_later_release_stays_unchanged(tmp_path):
    """After a rollback that came too late, the later release finds its own files."""
    with closing(open_engine(DEFAULT, make_directory(tmp_path) / "state.1")) as engine:
        batch = engine.batch()
        batch.put(FORMAT_KEY, b"\xff")
        engine.write(batch)
    before = files_of(tmp_path)
    with pytest.raises(StartupError, match="run the release that wrote it"):
        start(tmp_path)
    assert files_of(tmp_path) == before


@pytest.mark.slow
def test_store_that_another_process_uses_stays_unchanged(tmp_path):
    """Only RocksDB's lock is left to tell, as if somebody had deleted kvorum.lock."""
    before = files_of(make_directory(tmp_path))
    program = "import fcntl, sys; lock = open(sys.argv[1], 'w'); fcntl.lockf(lock, fcntl.LOCK_EX); print(flush=True)"
    command = [sys.executable, "-c", f"{program}; sys.stdin.read()", tmp_path / "state.1/LOCK"]
    with spawn(command, stdin=PIPE, stdout=PIPE) as holder:
        holder.stdout.readline()
        for use in (start, save, repair):
            with pytest.raises(StorageFailedError, match="another process uses it"):
                use(tmp_path, DEFAULT)
    assert files_of(tmp_path) == before


@pytest.mark.slow
@pytest.mark.parametrize("use", [start, save, repair, move])
@pytest.mark.parametrize("emptied", [False, True])
def test_leftovers_that_fill_the_volume_are_deleted(tmp_path, use, emptied):
    """An install has filled the volume. An earlier start on the full volume may have emptied rocksdict's own file."""
    with small_volume(tmp_path / "volume", 64 * 2**20) as volume:
        path = make_directory(volume / "node_0")
        if emptied:
            empty(path / "state.1/rocksdict-config.json")
        fill(path / "state.2")
        use(path, DEFAULT)
        assert not (path / "state.2").exists()


def test_relocation_keeps_a_store_that_nothing_names(tmp_path):
    """Without store.json, the only whole store looks like a leftover."""
    before = files_of(make_directory(tmp_path) / "state.1")
    (tmp_path / "store.json").unlink()
    move(tmp_path, DEFAULT)
    assert files_of(tmp_path / "state.1") == before
