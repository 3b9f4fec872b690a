"""Backups in directories: their layers, names, retention and proof, and what is said of bad input."""

from __future__ import annotations

import json
import os
import random
import subprocess
import sys
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pyrage
import pytest

import kvorum
from kvorum.app.administration.last_backup import record_of
from kvorum.backup import age
from kvorum.backup.catalogue import Timeline
from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.destination import Destination
from kvorum.backup.envelope import opened, sealed
from kvorum.backup.folders import Directory
from kvorum.backup.names import SAVE, Listed, Policy
from kvorum.backup.source import EmptyPrefixError, find_backup
from kvorum.backup.streams import PIECE_BYTES
from kvorum.config.moment import read_duration
from kvorum.restore import proof
from kvorum.restore.directory_snapshot import directory_snapshot
from kvorum.statemachine.executor import KvStoreExecutor
from kvorum.statemachine.rows.layout import CURRENT, HISTORY
from kvorum.statemachine.upkeep.transfer import Import
from kvorum_sim.memory_engine import MemoryEngine
from tests.support.snapshot_command import run

IDENTITY, OTHER = pyrage.x25519.Identity.generate(), pyrage.x25519.Identity.generate()
RECIPIENT = str(IDENTITY.to_public())


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    """The data directory of a database that was used."""
    folder = tmp_path_factory.mktemp("used")
    with kvorum.connect(f"file:{folder}") as db:
        for number in range(20):
            db.set(f"key/{number % 7}", number, ttl=3600 if number % 3 else None)
        db.delete("key/1")
    return folder / "node_0"


@pytest.fixture(scope="module")
def chunks(directory):
    with closing(directory_snapshot(directory, None)) as found:
        return list(found)


@pytest.fixture
def key(tmp_path):
    (tmp_path / "key").write_text(f"{IDENTITY}\n")
    return tmp_path / "key"


@pytest.mark.parametrize("encrypt_to", [[], [RECIPIENT]], ids=["compressed", "encrypted"])
def test_backup_cut_or_changed_gives_an_error_or_the_same_data(encrypt_to, chunks, key, tmp_path) -> None:
    """Every cut is refused. zstd has bits that change nothing, in its header and in the tables of a block."""
    saved = Destination(f"{tmp_path}/", encrypt_to=encrypt_to).write(chunks)
    whole, path = (tmp_path / saved.name).read_bytes(), tmp_path / "bad"
    assert list(find_backup(f"{tmp_path}/", identities=[key]).chunks()) == chunks
    for at in {*range(24), *range(0, len(whole), 41), *range(len(whole) - 20, len(whole))}:
        path.write_bytes(whole[:at])
        with pytest.raises(SnapshotFileError, match=f"^{path} [^\n]+$"):
            find_backup(str(path), identities=[key]).verify()
        path.write_bytes(whole[:at] + bytes([whole[at] ^ 4]) + whole[at + 1 :])
        try:
            read = list(find_backup(str(path), identities=[key]).chunks())
        except SnapshotFileError:
            continue
        assert (encrypt_to, read) == ([], chunks)


@pytest.mark.parametrize("more", [b"\0", b"text", b"".join(sealed([], ()))], ids=["zero", "text", "frame"])
def test_bytes_after_the_end_are_refused(more, chunks, tmp_path) -> None:
    """A second frame too, though it adds no data."""
    (tmp_path / "long").write_bytes(b"".join(sealed(chunks, ())) + more)
    with pytest.raises(SnapshotFileError, match="bytes after its end"):
        find_backup(str(tmp_path / "long")).verify()


def test_bytes_after_a_frame_that_ends_with_a_piece_are_refused() -> None:
    """The decompressor then has none of them."""
    noise, end = random.Random(1).randbytes(PIECE_BYTES), len(age.MAGIC) + PIECE_BYTES
    frames = (b"".join(sealed([noise[:-less]], ())) for less in range(1, 100))
    frame = next(each for each in frames if len(each) == end)
    assert noise.startswith(b"".join(opened(iter([frame]), ())))
    with pytest.raises(SnapshotFileError, match="bytes after its end"):
        list(opened(iter([frame, b"more"]), ()))


def test_small_file_expands_a_piece_at_a_time() -> None:
    """So a reader can stop at its own bound."""
    sizes = [*map(len, opened(sealed([bytes(PIECE_BYTES)] * 8, ()), ()))]
    assert (max(sizes), sum(sizes)) == (PIECE_BYTES, 8 * PIECE_BYTES)


def test_python_without_zstd_has_only_plain_backups(chunks, tmp_path, monkeypatch) -> None:
    """It says so before it writes anything."""
    packed = Destination(f"{tmp_path}/").write(chunks).name
    monkeypatch.setitem(sys.modules, "_zstd", None)
    Destination(f"{tmp_path}/plain").write(chunks)
    assert list(find_backup(f"{tmp_path}/plain").chunks()) == chunks
    with pytest.raises(SnapshotFileError, match="built without it"):
        Destination(f"{tmp_path}/")
    with pytest.raises(SnapshotFileError, match="built without it"):
        find_backup(str(tmp_path / packed)).verify()


@pytest.mark.needs("age", "zstd")
def test_backup_opens_with_plain_age_and_zstd(chunks, key, tmp_path) -> None:
    """As docs/internals/formats/snapshot.md says."""
    name = Destination(f"{tmp_path}/", encrypt_to=[RECIPIENT]).write(chunks).name
    plain = subprocess.run(["age", "--decrypt", "--identity", key, name], capture_output=True, check=True).stdout
    assert subprocess.run(["zstd", "-d"], input=plain, capture_output=True, check=True).stdout == b"".join(chunks)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_each_recipient_opens_a_backup(encoding, directory, tmp_path) -> None:
    """With its file as an editor may have saved it."""
    both = f"{RECIPIENT}, {OTHER.to_public()}"
    assert run("save", tmp_path / "one", "--from-directory", directory, KVORUM_ENCRYPT_TO=both).exit_code == 0
    for identity in (IDENTITY, OTHER):
        (tmp_path / "key").write_bytes(f"# made today\r\n\r\n {identity} \r\n".encode(encoding))
        assert run("status", tmp_path / "one", KVORUM_IDENTITY=str(tmp_path / "key")).exit_code == 0


@pytest.mark.parametrize(
    ("arguments", "code", "text"),
    [
        ("status {d}/", 1, "it is encrypted: give the file with its secret key"),
        ("restore {d}/ --identity {d}/other -d {d}/data", 1, "encrypted to other keys"),
        ("prove {d}/ --identity {d}/public", 1, "holds no identity"),
        ("status {d}/ --identity {secret}", 1, "a secret key in place of its file"),
        ("status {d}", 2, "with / at its end"),
        ("list {d}/missing", 1, "cannot be read: No such file"),
        ("save {d}/ --encrypt-to {secret}", 2, "a secret key is no recipient"),
        ("save {d}/ --encrypt-to=", 2, "--encrypt-to is empty"),
        ("save {d}/one.age", 2, "add --encrypt-to"),
        ("save {d}/one --keep 3", 2, "need a directory or prefix"),
        ("save {d}/ --keep-for 30", 2, "for example 30d"),
        ("save {d}/ --keep-for 0d", 2, "above 0"),
        ("save ftp://host/one", 2, "ftp:// is no place"),
        ("save file://relative/one", 2, "three slashes"),
        ("save {d}/new --encrypt-to age1pq1qqqq", 2, "post-quantum"),
        ("save s3://key:{secret}@bucket/", 2, "s3://BUCKET/PATH and nothing else"),
    ],
)
def test_bad_input_gives_one_line_without_secrets(arguments, code, text, chunks, tmp_path) -> None:
    """And nothing is written."""
    Destination(f"{tmp_path}/", encrypt_to=[RECIPIENT]).write(chunks)
    (tmp_path / "other").write_text(str(OTHER))
    (tmp_path / "public").write_text(RECIPIENT)
    before = set(tmp_path.iterdir())

    found = run(*arguments.format(d=tmp_path, secret=IDENTITY).split(), KVORUM_ENDPOINTS="not-an-endpoint")

    assert (found.exit_code, found.stderr.count("\n"), str(IDENTITY) in found.stderr) == (code, 1, False)
    assert text in found.stderr
    assert set(tmp_path.iterdir()) == before


@pytest.mark.parametrize("scheme", ["s3", "gs", "az"])
def test_missing_keys_are_an_error_before_a_store_is_made(scheme, monkeypatch) -> None:
    """Without the library's store no request can leave; half of a key, or an empty one, is none."""
    monkeypatch.delattr("kvorum.backup.buckets.from_url")
    monkeypatch.delattr("kvorum.backup.store_settings.from_url")
    environment = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "", "AZURE_CLIENT_ID": "id"}
    with pytest.raises(SnapshotFileError, match=f"no keys for {scheme}://bucket/: set .* --cloud-credentials"):
        find_backup(f"{scheme}://bucket/", environment=environment)


def test_name_that_is_taken_during_a_save_is_not_overwritten(tmp_path) -> None:
    """The part of a save that was killed long ago goes; that of one that may still run stays."""
    for name in (".old.kvorum.part", ".new.kvorum.part"):
        (tmp_path / name).touch()
    os.utime(tmp_path / ".old.kvorum.part", (0, 0))

    def pieces():
        yield b"second"
        (tmp_path / "one").write_bytes(b"first")

    with pytest.raises(SnapshotFileError, match="exists"):
        Directory(tmp_path).write("one", pieces(), replace=False)
    assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == {"one": b"first", ".new.kvorum.part": b""}


@pytest.mark.parametrize(
    ("count", "age", "gone"),
    [(None, None, []), (1, None, [1, 2, 3]), (3, None, [1]), (None, "1d12h", [1, 2]), (None, "1s", [1, 2, 3]),
     (3, "1s", [1]), (1, "1w", [])],
)  # fmt: skip
def test_retention_keeps_what_either_rule_keeps(count, age, gone) -> None:
    """Of daily backups 1 to 5, number 4 was just saved; it and the later one stay whatever the rules."""
    days = [Listed(datetime(2030, 1, day, tzinfo=UTC), day, "a", str(day), 1, encrypted=False) for day in range(1, 6)]
    age_s = int(read_duration(age, "--keep-for").total_seconds()) if age else 0
    policies = [Policy(SAVE, count or 0, age_s, 1)] if count or age else []
    expired, _ = Timeline("a", days).expired(policies, days[3], days[3].time_ms, 0)
    assert [each.index for each in expired] == gone


def test_retention_deletes_only_backups_of_its_cluster(directory, chunks, tmp_path) -> None:
    """A backup from a clock that was ahead does not push out the new one."""
    with pytest.raises(EmptyPrefixError):
        find_backup(f"{tmp_path}/")
    own = Destination(str(tmp_path / "plain")).write(chunks).summary.manifest.cluster_id.hex()
    old = f"kvorum-20200101T000000Z-{own}-1.snapshot.zst"
    ahead = f"kvorum-{datetime.now(UTC) + timedelta(days=9):%Y%m%dT%H%M%SZ}-{own}-2.snapshot.zst"
    foreign = {"plain", f"{old}.bak", f"copy-{old}", old.replace(own, "0" * 32), old.replace("0101T", "1301T")}
    for name in (old, ahead, *foreign):
        (tmp_path / name).touch()

    saved = run("save", f"file://{tmp_path}/", "--from-directory", directory, "-o", "json", KVORUM_KEEP="1")

    assert {str(path) for path in tmp_path.iterdir()} == {
        json.loads(saved.stdout)["file"],
        *(str(tmp_path / name) for name in foreign),
    }


def test_proof_gives_the_state_hash_and_notices_a_restore_that_loses_a_row(chunks, tmp_path, monkeypatch) -> None:
    """Although every checksum of the backup holds."""
    incoming = Import(engine := MemoryEngine())
    for chunk in chunks:
        list(incoming.take(chunk))
    assert proof.prove(chunks, tmp_path / "good").state_hash == [*KvStoreExecutor(engine).state_hash()][-1][1]
    rest = Import.rest

    def lossy(self):
        self._rows = [row for row in self._rows if not (CURRENT < row[0] < HISTORY and b"key/3" in row[0])]
        return rest(self)

    monkeypatch.setattr(Import, "rest", lossy)
    found = run("prove", Destination(f"{tmp_path}/").write(chunks).name)
    assert (found.exit_code, "another hash" in found.stderr) == (1, True)


@pytest.mark.parametrize(
    "wrong", [{"name": "\x1b[2J"}, {"name": "n" * 3000}, {"bytes": "1"}, {"age_ms": -1}, {"cluster_id": "00"}]
)
def test_report_of_a_backup_is_checked(wrong) -> None:
    """Everybody who asks for the status sees it."""
    report = {"name": "one", "bytes": 1, "index": 2, "age_ms": 3, "cluster_id": "63"}
    assert json.loads(record_of(report, b"c"))["name"] == "one"
    with pytest.raises(ValueError, match=next(iter(wrong))):
        record_of(report | wrong, b"c")
