"""Snapshot files are whole or they are not there, and every kind of damage is noticed."""

from __future__ import annotations

import io
import random
import shutil
from http.client import IncompleteRead
from typing import TYPE_CHECKING

import pytest
from typer.testing import CliRunner

from kvorum.backup.chunks import SnapshotFileError, read_chunks
from kvorum.backup.destination import Destination
from kvorum.backup.source import find_backup
from kvorum.cli.commands import app
from kvorum.core.cluster import Configuration, Member
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.snapshot import Manifest
from kvorum.statemachine.executor import KvStoreExecutor
from kvorum.statemachine.upkeep.transfer import Export
from kvorum_sim.memory_engine import MemoryEngine

if TYPE_CHECKING:
    from pathlib import Path


def write_file(path, chunks, advanced):
    return Destination(str(path), replace=True).write(chunks, advanced).summary


def verify_file(path, advanced):
    return find_backup(str(path)).verify(advanced)


@pytest.fixture(scope="module")
def stream() -> bytes:
    """The snapshot of a store that has seen one entry."""
    engine = MemoryEngine()
    executor = KvStoreExecutor(engine)
    configuration = Configuration.of([Member(0, "a:9090", "a:7090")]).encode()
    entry = Entry.create(1, 1, EntryKind.CONFIGURATION, 1_700_000_000_000, configuration)
    for _ in executor.apply([entry]):
        pass
    manifest = Manifest(b"c" * 16, 1, 1, 1_700_000_000_000, entry)
    return b"".join(chunk for chunk in Export(engine.snapshot(), manifest).chunks() if chunk is not None)


def test_snapshot_file_written_is_verified_and_read_back(stream: bytes, tmp_path: Path) -> None:
    """What is written says the same when it is read, and nothing else is left behind."""
    path = tmp_path / "one.snapshot"
    seen: list[int] = []
    written = write_file(path, read_chunks(io.BytesIO(stream)), lambda size, _: seen.append(size))

    assert path.read_bytes() == stream
    assert sum(seen) == len(stream)
    assert verify_file(path, lambda _: None) == written
    assert (written.manifest.index, written.manifest.members.voters, written.rows > 0) == (1, (0,), True)
    assert [path] == list(tmp_path.iterdir())


def test_snapshot_file_of_a_broken_transfer_is_not_there_and_the_old_one_stays(stream: bytes, tmp_path: Path) -> None:
    """A stream that ends early, or breaks off, leaves the file of before."""
    path = tmp_path / "one.snapshot"
    path.write_bytes(b"the old one")

    class Broken(io.BytesIO):
        def read(self, size: int | None = -1) -> bytes:
            found = super().read(size)
            if not found:
                raise IncompleteRead(found)
            return found

    for source in (io.BytesIO(stream[:-5]), Broken(stream[:-5]), io.BytesIO(b""), io.BytesIO(stream + b"x")):
        with pytest.raises(SnapshotFileError, match="did not arrive whole"):
            write_file(path, read_chunks(source), lambda *_: None)
        assert path.read_bytes() == b"the old one"
        assert [path] == list(tmp_path.iterdir())


def test_snapshot_file_that_cannot_be_written_is_said_to_be(stream: bytes, tmp_path: Path) -> None:
    """A disk that refuses is an error with the file's name."""
    with pytest.raises(SnapshotFileError, match="cannot be written"):
        write_file(tmp_path / "missing" / "one.snapshot", read_chunks(io.BytesIO(stream)), lambda *_: None)


def test_snapshot_file_cut_anywhere_is_not_whole(stream: bytes, tmp_path: Path) -> None:
    """Every proper prefix is refused."""
    path = tmp_path / "cut.snapshot"
    for size in range(len(stream)):
        path.write_bytes(stream[:size])
        with pytest.raises(SnapshotFileError, match="not a whole snapshot"):
            verify_file(path, lambda _: None)


def test_snapshot_file_with_any_bit_flipped_is_refused(stream: bytes, tmp_path: Path) -> None:
    """Each byte is covered by a checksum or a check."""
    path = tmp_path / "bad.snapshot"
    draw = random.Random(4)
    for at in range(len(stream)):
        damaged = bytearray(stream)
        damaged[at] ^= 1 << draw.randrange(8)
        path.write_bytes(damaged)
        with pytest.raises(SnapshotFileError):
            verify_file(path, lambda _: None)


def test_snapshot_chunks_of_a_foreign_file_are_refused_before_anything_is_allocated() -> None:
    """Four bytes that read as a gigabyte are no reason to ask for one."""
    with pytest.raises(SnapshotFileError, match="this is none"):
        list(read_chunks(io.BytesIO(b"\x7f\xff\xff\xff\x02\0\0\0\0")))


def test_snapshot_file_that_is_something_else_is_said_to_be_none(tmp_path: Path) -> None:
    """Whoever gives the wrong file reads no figures of chunks."""
    path = tmp_path / "kvorum.toml"
    path.write_text("[deployment]\nreplica_endpoints = []\n")
    with pytest.raises(SnapshotFileError, match=r"kvorum\.toml is not a kvorum snapshot$"):
        verify_file(path, lambda _: None)


@pytest.mark.parametrize(
    ("form", "named"),
    [("gztar", "gzip"), ("bztar", "bzip2"), ("xztar", "xz"), ("tar", "tar archive"), ("zip", "zip archive")],
)
def test_a_packed_backup_is_named_as_that(stream, tmp_path, form, named):
    """Its owner must not think that the backup is lost."""
    (tmp_path / "one").write_bytes(stream)
    packed = shutil.make_archive(str(tmp_path / "packed"), form, tmp_path, "one")

    with pytest.raises(SnapshotFileError, match=f" {named}; unpack it first"):
        verify_file(packed, lambda _: None)


@pytest.mark.parametrize("target_exists", [True, False])
def test_a_backup_replaces_the_target_of_links(stream, tmp_path, target_exists):
    """Each link is relative to its own directory, and stays."""
    (volume := tmp_path / "volume").mkdir()
    (tmp_path / "latest").symlink_to("volume/current")
    (volume / "current").symlink_to("one")
    if target_exists:
        (volume / "one").write_bytes(b"old")

    write_file(tmp_path / "latest", read_chunks(io.BytesIO(stream)), lambda *_: None)

    assert (volume / "one").read_bytes() == stream
    assert (tmp_path / "latest").resolve() == (volume / "one").resolve()


@pytest.mark.parametrize("kind", ["stream", "loop"])
@pytest.mark.parametrize("command", ["save", "export", "archive"])
def test_a_link_that_leads_to_no_files_name_is_refused(tmp_path, command, kind):
    """A stream stands for /dev/stdout, which the shell has redirected into a file."""
    link = tmp_path / "link"
    arguments = {
        "save": ["snapshot", "save", "--force", "--from-directory", str(tmp_path)],
        "export": ["export", "--force", "--url", "memory:"],
        "archive": ["archive", "-", "--health-file"],
    }
    with (tmp_path / "output").open("wb") as output:
        link.symlink_to(f"/dev/fd/{output.fileno()}" if kind == "stream" else link)
        done = CliRunner().invoke(app, [*arguments[command], str(link)])

    assert done.exit_code == 2
    assert f"{link} cannot be written" in done.stderr
    assert link.is_symlink()


def test_errors_about_a_link_name_its_target(stream, tmp_path):
    """Without the target, one error says that the file exists, and the other that it does not."""
    link, target = tmp_path / "latest", tmp_path.resolve() / "unmounted" / "one"
    link.symlink_to(target)

    assert str(target) in CliRunner().invoke(app, ["export", "--url", "memory:", str(link)]).stderr
    with pytest.raises(SnapshotFileError, match="unmounted/one"):
        write_file(link, read_chunks(io.BytesIO(stream)), lambda *_: None)
