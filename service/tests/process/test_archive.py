"""`kvorum archive` beside real nodes. Where the order of steps matters, the test runs its rounds itself."""

from __future__ import annotations

import asyncio
import json
import random
import shutil
import signal
import threading
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

import pyrage
import pytest

import kvorum as library
from kvorum.admin.client import AdminClient
from kvorum.archiver import copier as copying
from kvorum.archiver import keeper as keeping
from kvorum.archiver.nodes import Nodes
from kvorum.backup.archive import histories
from kvorum.backup.destination import Destination
from kvorum.backup.folders import Directory
from kvorum.backup.places import locate
from kvorum.backup.retention import Retention
from kvorum.testing import Certificates, LocalCluster, Process
from kvorum.testing.process import wait_for
from tests.process.console_page import Page
from tests.support.bad_link import Proxy
from tests.support.fork_server import KVORUM, hasty, kvorum_with
from tests.support.harness import kvorum
from tests.support.object_store import BUCKET, Weed
from tests.support.tunnel import tunnel

MIB = 1 << 20
SMALL_LOG = f"[wal]\nsegment_bytes = {MIB}\nretain_entries = 0\nretain_bytes = {8 * MIB}\n[mvcc]\nretention_seconds = 1"


@pytest.fixture(autouse=True)
def _patient_reports(monkeypatch):
    monkeypatch.setattr("kvorum.archiver.nodes.TIMEOUT_S", 30)


def start(cluster):
    for node in cluster.nodes:
        node.program = hasty(KVORUM)
    cluster.start()
    cluster.leader()
    for node in cluster.nodes:
        wait_for(node.ready, "ready node", [node])


@contextmanager
def serving(directory, **options):
    with LocalCluster(directory, **options) as cluster:
        start(cluster)
        with library.connect(cluster.url + ("&" if "?" in cluster.url else "?") + "values=bytes&timeout=60") as db:
            yield cluster, db


@contextmanager
def archiver(output, *arguments):
    process = Process(KVORUM, ["archive", *map(str, arguments)], output)
    process.start()
    try:
        yield process
    finally:
        process.kill()


@contextmanager
def outage(link):
    """The store carries requests out, and every answer is lost; yields their paths."""
    broken = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(link.RequestHandlerClass, "answered", lambda request: broken.append(request.path))
        yield broken


class Rounds:
    """An archiver whose two threads take turns in the test's."""

    def __init__(self, cluster, path, keep=None):
        nodes = Nodes([node.http_endpoint for node in cluster.nodes], lambda _, https: AdminClient(https, 30))
        self.cluster, self.prefix = cluster, Directory(path)
        self.copier = copying.Copier(nodes, self.prefix, ())
        to = Destination(f"{path}/")
        self.keeper = keeping.Keeper(nodes, to, Retention(keep), timedelta(days=1), threading.Event())

    def settle(self):
        """Until the first node shows that a restore would lose nothing, and the keeper has no more to do."""

        def settled():
            self.copier.round()
            if run := self.copier.run:
                self.keeper.round(run)
                self.copier.round()
                window = (self.health() or {}).get("window")
                listed = self.keeper._listed == (run, run.last_backup)
                return listed and not (self.copier.failure or run.waits) and window and window["last"] == run.stored[0]
            return False

        wait_for(settled, "settled archive", self.cluster.nodes)

    def health(self):
        return self.cluster.nodes[0].status().get("archive")

    def history(self):
        return histories(self.prefix)[-1]


def logged(history, identities=()):
    """All records of the newest window."""
    window = history.windows[-1]
    return b"".join(entry.record for entry in history.entries(window.first, window.last, identities))


def fill(db, mebibytes):
    for number in range(mebibytes * 12):
        db.set(f"filler/{number}", random.Random(number).randbytes(MIB // 12))


def log_bytes(node):
    return node.metrics()["kvorum_wal_size_bytes"]


@pytest.mark.needs("weed")
def test_archive_has_every_commit_although_leader_and_archivers_are_killed_and_the_bucket_fails(
    tmp_path, monkeypatch
) -> None:
    """Two archivers, encrypted. The last write is stored by SIGTERM alone, for that archiver's rounds are rare."""
    weed, identity = Weed(tmp_path / "weed"), pyrage.x25519.Identity.generate()
    link = Proxy(weed)
    for name, value in link.variables.items():
        monkeypatch.setenv(name, value)
    place, values = f"s3://{BUCKET}/shop/", []

    def write():
        values.append(f"value {len(values)};".encode())
        db.set("key", values[-1])

    def archived():
        write()
        wait_for(
            lambda: [each for each in histories(locate(place)[0]) if values[-1] in logged(each, [identity])],
            "piece",
            [one],
        )

    try:
        weed.serve()
        with serving(tmp_path / "nodes") as (cluster, db):
            arguments = place, "--url", cluster.url, "--encrypt-to", identity.to_public()
            with archiver(tmp_path / "one.out", *arguments, "--every", "1s") as one:
                leader = cluster.leader()
                wait_for(lambda: leader.status().get("archive", {}).get("window"), "window", [one])
                one.kill()
                write()
                leader.kill()
                write()
                one.start()
                archived()
                with outage(link) as broken:
                    write()
                    wait_for(lambda: len(broken) > 1, "repeated request", [one])
                with archiver(tmp_path / "two.out", *arguments, "--every", "1h") as two:
                    wait_for(lambda: "archiving" in two.text, "start", [two])
                    archived()
                    one.kill()
                    write()
                    assert two.stop(60) == 0, two.text
            assert "restorable: from 20" in kvorum("status", "--url", cluster.url).stdout
        [history] = histories(locate(place)[0])
        records = logged(history, [identity])
        assert (len(history.windows), [value for value in values if value not in records]) == (1, [])
        assert "gap" not in one.text + two.text
    finally:
        link.server_close()
        weed.kill()


def test_idle_cluster_costs_no_piece_and_no_entry_until_it_is_time(tmp_path, monkeypatch) -> None:
    """The archiver's own reports must not keep it busy. A new user is no commit, and still cannot wait."""
    with serving(tmp_path, size=1) as (cluster, db):
        monkeypatch.setattr(copying, "IDLE_S_MIN", copying.IDLE_S)
        rounds, [node] = Rounds(cluster, tmp_path / "backups"), cluster.nodes
        db.set("key", b"value")
        rounds.settle()
        before, health = [*rounds.history().pieces()], rounds.health()
        for _ in range(5):
            rounds.copier.round()
            rounds.keeper.round(rounds.copier.run)
        assert ([*rounds.history().pieces()], rounds.health()) == (before, health)
        assert (health["behind_ms"], node.metrics()["kvorum_archive_behind_seconds"]) == (0, 0)
        assert (
            node.metrics()["kvorum_restorable_since_timestamp_seconds"] == rounds.history().windows[0].since_ms / 1000
        )
        assert kvorum("user", "add", "newcomer", "--url", cluster.url).returncode == 0
        rounds.copier.round()
        assert b"newcomer" in logged(rounds.history())
        until_ms = rounds.health()["window"]["until_ms"]
        monkeypatch.setattr(copying, "IDLE_S", 0)
        rounds.copier.round()
        assert until_ms < rounds.health()["window"]["until_ms"] == rounds.history().windows[0].until_ms
        monkeypatch.setattr(copying, "IDLE_S", 600)
        monkeypatch.setattr(copying, "LOOK_BYTES", 2)  # as if many keys had run out: nodes would call that behind
        stored = rounds.copier.run.stored
        rounds.copier.round()
        assert rounds.copier.run.stored > stored


@pytest.mark.extended
def test_nodes_keep_their_log_for_a_dead_store_up_to_their_bound_and_then_a_backup_heals_the_gap(tmp_path) -> None:
    """A file stands where the directory was. Retention of one second would cut the log at once."""
    with serving(tmp_path, size=1, settings=SMALL_LOG) as (cluster, db):
        place, [node] = tmp_path / "backups", cluster.nodes
        rounds = Rounds(cluster, place)
        rounds.settle()

        @contextmanager
        def dead_store():
            place.rename(tmp_path / "away")
            place.touch()
            db.set("key", b"first of an outage")
            rounds.copier.round()
            yield
            place.unlink()
            (tmp_path / "away").rename(place)
            rounds.settle()

        with dead_store():
            fill(db, 3)
            version = node.status()["applied_index"]
            wait_for(lambda: node.metrics()["kvorum_backend_compacted_revision"] > version - 5, "watermark", [node])
            assert kvorum("reclaim", "--url", cluster.url).returncode == 0
            assert "cannot be" in rounds.health()["failure"]
            assert node.metrics()["kvorum_archive_behind_seconds"] > 0
        assert (len(rounds.history().windows), rounds.health()["gap_ms"], rounds.health()["failure"]) == (1, None, None)
        with dead_store():
            wait_for(lambda: log_bytes(node) < 2 * MIB, "cut", [node])
            fill(db, 10)
            wait_for(lambda: log_bytes(node) < 8 * MIB, "cut", [node])
        db.set("key", b"after the gap")
        rounds.settle()
        assert len(rounds.history().windows) == len(rounds.history().backups) == 2
        assert kvorum("snapshot", "list", str(place)).stdout.count("restorable from 20") == 2
        assert b"after the gap" in logged(rounds.history())
        view = asyncio.run(Page.of(node).ask("cluster"))
        assert "KvorumArchiveGap" in [each["runbook"] for each in view["problems"]]
        assert view["archive"]["window"]["since_ms"] == rounds.history().windows[1].since_ms
        assert "last gap in the archive" in kvorum("status", "--url", cluster.url).stdout


def test_compacting_an_idle_log_that_the_archiver_has_read_causes_no_gap(tmp_path) -> None:
    """The newest file of the log stays, and with it the entry by which the node confirms the archive's end."""
    with LocalCluster(tmp_path, size=1) as cluster:
        rounds, node = Rounds(cluster, tmp_path / "backups"), cluster.nodes[0]
        node.program = kvorum_with("kvorum.consensus.base.applier", FLUSH_S=0.2)
        cluster.start()
        rounds.settle()
        nodes, writer = rounds.copier._nodes, rounds.copier._writer

        def is_cut_at_the_end():
            rounds.copier.round()
            return writer.last in nodes.client(30).post("/admin/log/compact", {}).values()

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(rounds.copier, "report", lambda: None)  # a report is an entry
            wait_for(is_cut_at_the_end, "empty log", [node])
        with library.connect(cluster.url) as db:
            db.set("key", "afterwards")
        rounds.settle()
        assert (len(rounds.history().backups), rounds.health()["gap_ms"]) == (1, None)
        assert b"afterwards" in logged(rounds.history())


def test_long_replay_calls_for_a_backup_and_retention_follows(tmp_path, monkeypatch) -> None:
    """The window then begins at the new backup, in the prefix and in the status."""
    with serving(tmp_path, size=1) as (cluster, db):
        rounds = Rounds(cluster, tmp_path / "backups", keep=1)
        rounds.settle()
        [first] = rounds.history().backups
        monkeypatch.setattr(keeping, "REPLAY_ENTRIES", 40)
        for number in range(50):
            db.set("key", b"%d" % number)
        rounds.settle()
        history = rounds.history()
        [second], [window] = history.backups, history.windows
        assert first.index + 40 < second.index == window.first == rounds.health()["window"]["first"]
        assert min(piece.last for piece in history.pieces()) >= second.index

        path = tmp_path / "backups" / second.name  # as if its saver's clock had been years ahead
        path.rename(path.with_name("kvorum-2099" + second.name.removeprefix("kvorum-")[4:].replace("0229T", "0228T")))
        rounds = Rounds(cluster, tmp_path / "backups", keep=1)
        rounds.settle()
        assert [each.time <= datetime.now(UTC) for each in rounds.history().backups] == [True]


def test_archiver_follows_a_restored_cluster_and_refuses_one_that_was_set_back(tmp_path) -> None:
    """Both behind the same address. A copy of the volume has the cluster's id, and writes other entries."""
    with serving(tmp_path, size=1) as (cluster, db):
        rounds, [node] = Rounds(cluster, tmp_path / "backups"), cluster.nodes
        rounds.settle()
        node.kill()
        shutil.rmtree(node.data_directory)
        assert kvorum("snapshot", "restore", f"{tmp_path}/backups/", *node.arguments[:6]).returncode == 0
        node.start()
        rounds.settle()
        assert [len(each.windows) for each in histories(rounds.prefix)] == [1, 1]
        assert rounds.history().cluster_id == node.status()["cluster_id"]
        node.kill()
        shutil.copytree(node.data_directory, tmp_path / "copy")
        node.start()
        db.set("key", b"of the log that is lost")
        rounds.settle()
        pieces = [*rounds.history().pieces()]
        node.kill()
        shutil.rmtree(node.data_directory)
        (tmp_path / "copy").rename(node.data_directory)
        node.start()
        for number in range(10):
            db.set("key", b"%d" % number)
            Rounds(cluster, tmp_path / "backups").copier.round()
            assert "not the one that was archived" in rounds.health()["failure"]
        assert [*rounds.history().pieces()] == pieces


@pytest.mark.extended
def test_archiver_needs_the_right_to_back_up_and_a_failed_save_is_shown(tmp_path) -> None:
    """On a closed cluster over TLS. Through a tunnel, because the node's own machine needs no token."""
    certificates, settings = Certificates(tmp_path / "tls"), "[cluster]\nform_closed = true"
    with LocalCluster(tmp_path, size=1, settings=settings, certificates=certificates) as cluster:
        start(cluster)
        [node] = cluster.nodes
        added = kvorum("user", "add", "job", "--url", cluster.url, "-o", "json")
        (tmp_path / "token").write_text(json.loads(added.stdout)["token"])
        with tunnel(node.port - 1000) as (port, _):
            job = "--url", f"{cluster.url}&token_file={tmp_path}/token", "--http-endpoints", f"127.0.0.1:{port}"
            with archiver(tmp_path / "out", f"{tmp_path}/backups/", *job, "--every", "1s") as process:
                wait_for(lambda: "kvorum grant NAME backup" in process.text, "refusal", [process])
                assert not (tmp_path / "backups").exists()
                kvorum("grant", "job", "backup", "--url", cluster.url).check_returncode()
                wait_for(lambda: node.status().get("archive", {}).get("window"), "window", [process])
                kvorum("user", "remove", "job", "--url", cluster.url).check_returncode()
                added = kvorum("user", "add", "job", "--url", cluster.url, "-o", "json")
                kvorum("grant", "job", "backup", "--url", cluster.url).check_returncode()
                applied = node.status()["applied_index"]
                assert node.status()["archive"]["stored"] < applied
                (tmp_path / "token").write_text(json.loads(added.stdout)["token"])
                wait_for(lambda: node.status()["archive"]["stored"] >= applied, "use of the new token", [process])
            assert kvorum("snapshot", "save", f"{tmp_path}/missing/backups/", *job).returncode == 1
            assert (
                "cannot be created" in wait_for(lambda: node.status().get("backup_failure"), "failure", [node])["text"]
            )
            kvorum("snapshot", "save", f"{tmp_path}/backups/", *job).check_returncode()
            wait_for(lambda: {"archive", "backup_failure"} & node.status().keys() == {"archive"}, "good save", [node])


def test_archiver_ends_if_its_key_was_forgotten(tmp_path) -> None:
    """It writes nothing among encrypted backups."""
    (place := tmp_path / "place").mkdir()
    (encrypted := place / f"kvorum-20200101T000000Z-{'a' * 32}-1.snapshot.zst.age").touch()
    with serving(tmp_path / "nodes", size=1) as (cluster, _):
        ended = kvorum("archive", f"{place}/", "--url", cluster.url)
    assert (ended.returncode, "Add --encrypt-to" in ended.stderr, [*place.iterdir()]) == (1, True, [encrypted])


def test_archiver_takes_two_signals_at_once_for_one(tmp_path) -> None:
    """``timeout`` signals a command and its group. The last write is stored all the same."""
    place = tmp_path / "place"
    with (
        serving(tmp_path / "nodes", size=1) as (cluster, db),
        archiver(tmp_path / "out", f"{place}/", "--url", cluster.url, "--every", "1h") as one,
    ):
        wait_for(lambda: "bytes=" in one.text, "backup", [one])
        db.set("key", b"the last write")
        for number in (signal.SIGSTOP, signal.SIGINT, signal.SIGTERM, signal.SIGCONT):
            one.signal(number)
        assert one.wait(120) == 0, one.text
    assert b"the last write" in logged(histories(Directory(place))[-1])


@pytest.mark.parametrize(
    "arguments", [["file"], ["-"], ["b/", "--every", "0s"], ["b/", "--keep-for", "x"], ["ftp://b/"]]
)
def test_wrong_arguments_end_the_archiver_at_once(arguments) -> None:
    """Everything else it waits out."""
    found = kvorum("archive", *arguments, "--endpoints", "127.0.0.1:23001")
    assert (found.returncode, found.stderr.count("\n")) == (2, 1), found.stderr
