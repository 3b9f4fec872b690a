"""Restore, export and history at a moment, from a log that the test writes and archives without a node."""

import json
import random
import re
from collections import deque
from contextlib import closing
from datetime import UTC, datetime

import pyrage
import pytest
from typer.testing import CliRunner

from kvorum.backup.archive_writer import ArchiveWriter
from kvorum.backup.envelope import sealed
from kvorum.backup.folders import Directory
from kvorum.backup.lineage import Restored
from kvorum.backup.names import name_of
from kvorum.backup.source import find_backup
from kvorum.cli.commands import app
from kvorum.config.moment import show_time
from kvorum.core.cluster import Configuration, Member
from kvorum.core.cluster_version import NEWEST, encode_version
from kvorum.core.codec import TAG_BYTES, encode_operation
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.expiry import Expiry
from kvorum.core.maintenance import Maintenance
from kvorum.core.operations import AccessChange, AtomicCommit, GrantLease, Mutation, MutationKind, bound
from kvorum.core.snapshot import Manifest
from kvorum.restore import replay
from kvorum.statemachine.executor import KvStoreExecutor
from kvorum.statemachine.expiry.expiry import LEASE_PREFIX, LEASE_PREFIX_END
from kvorum.statemachine.rows.layout import HISTORY, ORIGIN_KEY, RESTORED_KEY
from kvorum.statemachine.upkeep.transfer import Export, Import
from kvorum.storage.data_directory import DataDirectory
from kvorum.storage.engines import open_engine
from kvorum_client.tuples import pack
from kvorum_sim.memory_engine import MemoryEngine

T0 = 1_700_000_000_000
MEMBERS = Configuration.of([Member(0, "old:1", "old:2", incarnation=7)])


class Original:
    """A cluster that applies an entry each second, from `T0` on."""

    def __init__(self, prefix, name=b"a", first=100, time_ms=T0, origin=None):
        prefix.mkdir(exist_ok=True)
        self.prefix, self.id, self.origin, self.time_ms = prefix, name * 16, origin, time_ms
        self.store = KvStoreExecutor(MemoryEngine())
        self.store.begin(first)
        self.writer, self.recipients = ArchiveWriter(self.id.hex(), first, time_ms), ()
        self.backup = self.save()

    @property
    def index(self):
        return self.store.applied_index

    def append(self, kind, payload):
        self.time_ms += 1000
        entry = Entry.create(self.index + 1, 3, kind, self.time_ms, payload)
        self.store.apply_group([entry])
        self.writer.add([entry])
        return entry.index

    def do(self, operation):
        return self.append(EntryKind.COMMAND, bytes(TAG_BYTES) + encode_operation(operation))

    def rise(self, version=NEWEST):
        self.append(EntryKind.CLUSTER_VERSION, encode_version(version))

    def chunks(self):
        configured = Entry.create(1, 1, EntryKind.CONFIGURATION, 0, MEMBERS.encode())
        manifest = Manifest(self.id, self.index, 3, self.time_ms, configured)
        return manifest, filter(None, Export(self.store.view(), manifest).chunks())

    def save(self):
        manifest, chunks = self.chunks()
        time = datetime.fromtimestamp(self.time_ms / 1000, UTC)
        file = self.prefix / name_of(manifest, self.origin, time, encrypted=bool(self.recipients))
        file.write_bytes(b"".join(sealed(chunks, self.recipients)))
        return file

    def archive(self, complete_ms=0):
        done = self.writer.seal(complete_ms)
        done.store(Directory(self.prefix))
        return self.prefix / "kvorum-archive" / self.id.hex() / str(done.piece.shelf) / done.piece.name

    def hash(self):
        return deque(self.store.state_hash(), 1)[0][1]


def put(key, value=b"1", space="shop"):
    return Mutation(MutationKind.SET, b"", pack((space, key)), value)


def clear(space):
    return AtomicCommit(0, (Mutation(MutationKind.CLEAR_RANGE, b"", pack((space,)), pack((space,)) + b"\xff"),))


def run(*arguments):
    return CliRunner().invoke(app, [*map(str, arguments)])


def done(*arguments):
    ended = run(*arguments)
    assert ended.exit_code == 0, (ended.stderr, ended.exception)
    return ended.stdout


def proven(source, *flags):
    return json.loads(done("snapshot", "prove", source, "-o", "json", *flags))


def restored(source, directory, *flags):
    return json.loads(done("snapshot", "restore", source, "--db-path", directory, "-o", "json", *flags))


@pytest.fixture
def old(tmp_path):
    return Original(tmp_path / "prefix")


@pytest.mark.slow
def test_each_moment_has_the_hash_that_the_cluster_had(old):
    """By time and by version, from whichever backup, and across a rise that changes what an entry does."""
    chance, hashes = random.Random(1), {}
    for step in range(60):
        key = chance.randrange(5)
        if step == 25:
            old.rise()
        old.do(
            chance.choice([
                put(key, b"%d" % step),
                AtomicCommit(old.index - 3, (put(key), put(key + 1)), (pack(("shop", key)),)),
                AtomicCommit(0, (Mutation(MutationKind.ADD, b"", b"sum", b"\x01"),)),
                bound(put(key), ttl_ms=3000),
                clear("shop"),
            ])
        )  # fmt: skip
        hashes[old.index, old.time_ms] = old.hash()
        if step % 7 == 0:
            old.append(EntryKind.EXPIRY, Expiry(1000 * step, ()).encode())
            old.archive()
        if step == 40:
            newer = old.save()
    old.archive()
    for (version, time_ms), wanted in [*hashes.items()][3::9]:
        for flags in (["--at-version", version], ["--at", show_time(time_ms + 999)]):
            found = proven(f"{old.prefix}/", *flags)
            assert (found["replayed"]["version"], found["replayed"]["state_hash"]) == (version, wanted)
            assert found["file"] == str(newer if version > 148 else old.backup)
    assert proven(f"{old.prefix}/")["replayed"]["state_hash"] == old.hash()
    assert proven(old.backup, "--at", "end")["replayed"]["state_hash"] == old.hash()
    assert "replayed" not in proven(old.backup) | proven(f"{old.prefix}/", "--no-archive")


def test_restored_store_has_the_rights_leases_and_clock_of_the_moment(old, tmp_path):
    """And versions above those of the original, and says where it comes from."""
    old.rise()
    lease = old.do(GrantLease(9000))
    old.do(bound(put("held"), lease_id=lease))
    old.do(bound(put("session"), ttl_ms=60_000))
    moment = old.do(AccessChange(0, closed=True, records=((b"ana", b"{}"),)))
    when = show_time(old.time_ms + 400)
    old.do(AccessChange(moment, closed=False, records=()))
    old.archive()
    for keep in ([], ["--keep-expired"]):
        path = tmp_path / f"new{len(keep)}"
        said = restored(f"{old.prefix}/", path, "--at", when, *keep)
        assert said["replayed"] == {"entries": 5, "version": moment, "time": when}
        with (
            closing(DataDirectory.open(path)) as directory,
            closing(open_engine(directory.engine, directory.state_path)) as engine,
        ):
            store = KvStoreExecutor(engine)
            assert store.applied_index == store.low_watermark == said["index"] > old.index
            assert (store.access.closed, [*store.access.records]) == (True, [b"ana"])
            assert store.time_left(b"", pack(("shop", "held")), 0) == (lease, 9000)
            assert store.lifetimes.clock_at_ms == (0 if keep else old.store.lifetimes.clock_at_ms) < T0 + 5000
            row = Restored.decode(engine.get(RESTORED_KEY), directory.cluster_id)
            assert (row.backup, row.from_index, row.replayed_to) == (str(old.backup), moment, when)
            assert engine.get(ORIGIN_KEY) == old.id


def three_pieces(cluster):
    pieces = []
    for number in range(3):
        cluster.do(put(number))
        cluster.do(put(number))
        pieces.append(cluster.archive())
    return pieces


@pytest.mark.parametrize(
    ("harm", "flags", "said"),
    [
        ("lost", [], "gap after version 102"),
        ("lost", ["--at-version", 105], "version 105 is not in the archive"),
        ("flipped", [], "cannot be used"),
        ("foreign", [], "another cluster"),
        ("renamed", [], "another backup than its name says"),
        ("", ["--at", show_time(T0 - 1)], "is not in the archive"),
        ("", ["--at", "1s ago"], "is not in the archive"),
        ("", ["--at-version", 107], "is not in the archive"),
    ],
)
def test_what_cannot_be_restored_leaves_no_cluster(old, tmp_path, harm, flags, said):
    """The error names what can be, and that can."""
    piece, other = three_pieces(old)[1], Original(tmp_path / "other", b"b")
    data = piece.read_bytes()
    if harm == "lost":
        piece.unlink()
    elif harm == "flipped":
        piece.write_bytes(data[:60] + bytes([data[60] ^ 1]) + data[61:])
    elif harm == "foreign":
        piece.write_bytes(three_pieces(other)[1].read_bytes())
    elif harm == "renamed":
        old.backup.write_bytes(other.backup.read_bytes())
    ended = run("snapshot", "restore", f"{old.prefix}/", "--db-path", tmp_path / "new", *flags)
    assert (ended.exit_code, said in ended.stderr) == (1, True), ended.stderr
    assert not [*tmp_path.glob("new/*")]
    if harm != "renamed":
        assert f"from {show_time(T0)} (version 100)" in ended.stderr
        assert restored(f"{old.prefix}/", tmp_path / "new", "--at-version", 102)["replayed"]["entries"] == 2


@pytest.mark.parametrize("ends_a_piece", [False, True])
def test_backup_with_an_entry_that_was_never_committed_is_not_continued(old, ends_a_piece):
    """As the directory of a deposed leader has it: the mixture would be a state that the cluster never had."""
    replaced = Entry.create(101, 4, EntryKind.NOOP, T0 + 1000, b"")
    old.do(put("lost"))
    deposed = old.save()
    old.writer = ArchiveWriter(old.id.hex(), 100, T0)
    old.writer.add([replaced])
    if ends_a_piece:
        old.archive()
    old.writer.add([Entry.create(102, 4, EntryKind.NOOP, T0 + 2000, b"")])
    old.archive()
    assert f"{deposed.name} holds entries that" in run("snapshot", "prove", f"{old.prefix}/").stderr
    deposed.unlink()
    assert proven(f"{old.prefix}/")["replayed"]["version"] == 102


def test_entry_of_a_newer_release_is_refused(old, tmp_path):
    """It could not be applied as the cluster did."""
    old.writer.add([Entry.create(101, 3, EntryKind.CLUSTER_VERSION, T0 + 1, encode_version(NEWEST + 1))])
    old.archive()
    ended = run("snapshot", "restore", f"{old.prefix}/", "--db-path", tmp_path / "new")
    assert (ended.exit_code, "log entry 101" in ended.stderr, [*tmp_path.glob("new/*")]) == (1, True, [])


@pytest.mark.slow
def test_a_time_means_the_cluster_that_ran_then(old, tmp_path):
    """Also after its successor has archived under the same prefix; a second successor begins above the first."""
    three_pieces(old)
    new = Original(old.prefix, b"b", first=2**51 + 2**50, time_ms=T0 + 60_000, origin=old.id)
    three_pieces(new)
    source = f"{old.prefix}/"
    assert proven(source)["replayed"]["state_hash"] == new.hash()
    assert proven(source, "--at", show_time(T0 + 62_000))["replayed"]["version"] == new.index - 4
    again = restored(source, tmp_path / "again", "--at", show_time(T0 + 5000))
    assert (again["from_cluster_id"], again["replayed"]["version"]) == (old.id.hex(), 105)
    assert again["index"] > new.index
    between = run("snapshot", "prove", source, "--at", show_time(T0 + 30_000)).stderr
    assert (old.id.hex() in between, new.id.hex() in between) == (True, True)
    listed = done("history", "--backup", source, "--since", show_time(T0 + 6000), "--until", show_time(T0 + 61_000))
    assert [line.split()[2] for line in listed.splitlines()[::2]] == ["106:", f"{new.index - 5}:"]

    three_pieces(Original(old.prefix, b"c", first=500))
    assert "several clusters" in run("snapshot", "prove", source, "--at", show_time(T0 + 5000)).stderr
    assert proven(old.backup, "--at", show_time(T0 + 5000))["replayed"]["version"] == 105
    assert "does not lead from" in run("snapshot", "prove", old.save(), "--at-version", 105).stderr


def test_backups_that_a_refusal_names_can_be_typed_as_they_are(old):
    """Without its directory, a name is no file, and the error says that."""
    for cluster in old, Original(old.prefix, b"b", first=500):
        cluster.do(put("k"))
        cluster.archive()
    names = re.findall(r"\S+\.snapshot\.zst", run("snapshot", "prove", f"{old.prefix}/").stderr)
    assert {proven(name, "--at", "end")["replayed"]["version"] for name in names} == {101, 501}
    for source in old.backup.name, old.prefix:
        assert "is no file" in run("snapshot", "prove", source, "--at", "end").stderr


@pytest.mark.slow
def test_without_the_old_key_the_later_moments_are_named_and_listed(old, tmp_path):
    """History shows what it can read, and still fails."""
    saves, commits = {}, {}
    for name in "lost", "kept":
        key = pyrage.x25519.Identity.generate()
        (tmp_path / name).write_text(str(key))
        old.recipients = old.writer._recipients = [key.to_public()]
        old.do(put("other"))
        saves[name] = old.save()
        old.do(put("other"))
        commits[name] = old.do(put("k", name.encode()))
        old.archive()
    source, kept = f"{old.prefix}/", ["--identity", tmp_path / "kept"]
    for moment in ["--at-version", commits["lost"]], ["--at", show_time(T0 + 2500)]:
        assert f"restore {saves['kept']} or a later" in run("snapshot", "prove", source, *kept, *moment).stderr
    assert proven(saves["kept"], *kept, "--at", "end")["replayed"]["version"] == commits["kept"]
    assert "or a later" not in run("snapshot", "prove", source, "--identity", tmp_path / "lost").stderr

    asked = ["history", "--backup", source, "--subspace", "shop", "k", *kept]
    part = run(*asked)
    assert (part.exit_code, part.stdout.count("before:"), part.stdout.split()[-1]) == (1, 1, "kept")
    assert f"from {show_time(T0)} to {show_time(T0 + 4000)} are left out" in part.stderr
    assert done(*asked, "--since", show_time(T0 + 5000)) == part.stdout
    assert done(*asked, "--identity", tmp_path / "lost").count("before:") == 2


def test_narrow_terminal_cuts_no_name_or_hash(old, monkeypatch):
    """They are there to be copied."""
    monkeypatch.setattr("kvorum.cli.output.PLAIN_WIDTH", 60)
    said, document = done("snapshot", "prove", old.backup), proven(old.backup)
    assert f"state hash {document['state_hash']}" in said
    assert str(old.backup) in re.sub(r"[│\s]", "", said)


def test_export_says_which_moment_the_end_is(old):
    """An archiver that has stopped leaves an end that is older than its reader thinks."""
    assert "there is no archive" in run("export", "--backup", old.backup, "--at", "end").stderr
    old.do(put("k"))
    old.archive()
    assert f"state of {show_time(T0 + 1000)}" in run("export", "--backup", f"{old.prefix}/").stderr


@pytest.mark.parametrize("lost", [[0], [2, 3], [1, 5], range(6)], ids=str)
def test_export_names_and_skips_keys_that_lack_a_row(old, monkeypatch, lost):
    """An outvoted node may give such a backup. This one lacks the row of a lease too."""
    monkeypatch.setattr("kvorum.restore.backup_rows.PAGE_KEYS", 2)
    old.rise()
    old.do(bound(put("leased"), lease_id=old.do(GrantLease(5000))))
    for number in range(6):
        old.do(put(f"k{number}", b"%d" % number * 2000))
    engine = old.store.engine
    rows = [row for row, value in engine.iterate(HISTORY, b"\x03") if len(value) == 2000 and int(value[:1]) in lost]
    for row in [*rows, *dict(engine.iterate(LEASE_PREFIX, LEASE_PREFIX_END))]:
        engine.lose(row)

    ended = run("export", "--backup", old.save(), "--subspace", "shop")

    assert ended.exit_code == 0, ended.exception
    exported = [json.loads(line)["key"] for line in ended.stdout.splitlines()[1:-1]]
    assert exported == [f"k{number}" for number in range(6) if number not in lost]
    assert re.findall(r"skipped (\w+):", ended.stderr) == [f"k{number}" for number in lost]


def test_export_has_the_times_to_live_of_the_moment(old):
    """Also between two entries."""
    old.rise()
    old.do(bound(put("session"), ttl_ms=60_000))
    old.do(put("other", space="shop2"))
    when = T0 + 2000 + 21_500
    old.time_ms += 30_000
    old.do(clear("shop"))
    old.archive()
    said = done("export", "--backup", f"{old.prefix}/", "--subspace", "shop", "--at", show_time(when))
    first, line, _ = map(json.loads, said.splitlines())
    assert (first["version"], datetime.fromisoformat(first["time"]).timestamp()) == (103, when / 1000)
    assert line == {"key": "session", "text": "1", "ttl": 38.5}


@pytest.mark.slow
def test_history_lists_what_commits_did(old):
    """Not what they asked for: no refused commit, but expiry, the result of an operation, and a clear from outside."""
    old.rise()
    key = pack(("shop", "k"))
    versions = [old.do(bound(put("k", b"\x1b[2J\n\xff"), ttl_ms=1000))]
    old.do(AtomicCommit(100, (put("k", b"refused"),), (key,)))
    old.do(put("k", space="shop2"))
    versions.append(old.append(EntryKind.EXPIRY, Expiry(5000, ()).encode()))
    old.archive()
    versions.append(
        old.do(
            AtomicCommit(0, (Mutation(MutationKind.ADD, b"", key, (7).to_bytes(8, "little")), *map(put, range(2000))))
        )
    )
    versions.append(old.do(AtomicCommit(0, (Mutation(MutationKind.CLEAR_RANGE, b"", b"\x01", b"\x09"),))))
    old.append(EntryKind.MAINTENANCE, Maintenance(old.index, 0, 10).encode())
    old.do(Mutation(MutationKind.SET, b"", b"raw", b"x"))
    old.archive()
    asked = ["history", "--backup", old.prefix, "--subspace", "shop"]
    lines = [*map(json.loads, done(*asked, "k", "-o", "json").splitlines())]
    assert [(each["version"], each["type"]) for each in lines] == [
        *zip(versions, ["set", "expired", "set", "clear"], strict=True)
    ]
    assert (lines[0]["base64"], lines[2]["value"], lines[2]["time"]) == ("G1sySgr/", 7, show_time(T0 + 6000))
    text = done(*asked)
    assert "    set\tk\t\\x1b[2J\\x0a\\xff\n" in text
    assert f"version {versions[2]}: 2001 set; before: --at-version {versions[2] - 1}\n" in text
    assert "    set\tk\t7\n" in text
    assert "and 1,991 more" in text
    assert done(*asked, "--since", show_time(T0 + 5000), "--until", show_time(T0 + 5000)).count("\n") == 2
    assert done("history", "raw", "--backup", old.prefix).endswith("set\tb'raw'\tx\n")
    for prefix, commits in ("shop2", 2), ("('shop2',)", 2), ("sho", 5), ("('sho',)", 1), ("shop3", 1):
        assert done("history", "--prefix", prefix, "--backup", old.prefix).count("before:") == commits, prefix
    assert "has nothing of that time" in run(*asked, "--until", show_time(T0 - 1)).stderr


def test_list_and_history_name_each_gap(old):
    """Otherwise the archive would seem to end there, and a commit in the gap never to have happened."""
    pieces = []
    for key in range(3):
        old.do(put(key))
        pieces.append(old.archive())

    def notes():
        return [run(*asked, old.prefix).stderr for asked in (["snapshot", "list"], ["history", "--backup"])]

    assert not any("gap" in each for each in notes())
    pieces[1].unlink()
    assert all("gap after version 101, and no backup follows it" in each for each in notes())
    old.save()
    assert all(each.count("gap after") == each.count("version 101, up to the next backup") == 1 for each in notes())


@pytest.mark.slow
def test_commands_hint_at_what_was_probably_meant(old, tmp_path):
    """A key without its subspace, a version for a time, and a backup's name for all that can be restored."""
    assert "--at end" not in run("snapshot", "prove", old.backup).stderr
    old.do(put("k"))
    old.archive()
    history = ["history", "k", "--backup", old.prefix, "--until", "end"]
    assert "check --subspace" in run(*history).stderr
    assert run(*history, "--subspace", "shop").stderr.splitlines()[-1].startswith("kvorum: 1 commit from")
    assert "--at-version" in run("snapshot", "prove", f"{old.prefix}/", "--at", old.index).stderr
    for asked in (
        ["snapshot", "prove"],
        ["snapshot", "restore", "--db-path", tmp_path / "new"],
        ["export", "--backup"],
    ):
        assert "add --at end" in run(*asked, old.backup).stderr
    for flags in (["--at", "end"], ["--no-archive"]):
        assert "--at end" not in run("snapshot", "prove", old.backup, *flags).stderr


@pytest.mark.slow
def test_long_log_is_swept_on_the_way(old, monkeypatch):
    """The store holds the history that the cluster kept, not all that was ever written."""
    monkeypatch.setattr(replay, "GARBAGE_BYTES_MIN", 1000)
    for _ in range(40):
        for key in range(50):
            old.do(put(key, bytes(100)))
        old.append(EntryKind.MAINTENANCE, Maintenance(old.index - 60, 0, 10).encode())
        old.archive()
    backup, engine = find_backup(f"{old.prefix}/", replay=True), MemoryEngine()
    replaying, rows = replay.Replay(engine, Import(engine).take_all(backup.chunks()).manifest), []
    replaying.on_applied = lambda _: rows.append(sum(1 for _ in engine.iterate(b"", b"\xff")))
    replaying.take_all(backup.tail)
    assert max(rows) < 400
    assert deque(replaying.store.state_hash(), 1)[0][1] == old.hash()
