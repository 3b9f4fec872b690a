"""Backups of real nodes in a real object store, in directories and pipes; and what is left if a save breaks."""

from __future__ import annotations

import json
import os
import random
import resource
import select
import signal
import socket
import threading
import time
from compression import zstd
from contextlib import contextmanager, suppress

import obstore
import pyrage
import pytest

import kvorum as library
from kvorum.testing import Certificates, LocalCluster, Process
from kvorum.testing.process import wait_for
from tests.support.fork_server import kvorum_with, run
from tests.support.harness import SMALL_SEGMENTS, kvorum
from tests.support.object_store import BUCKET, SECRET, Weed
from tests.support.patience import PatientCluster
from tests.support.tunnel import tunnel

pytestmark = pytest.mark.needs("weed")

GAUGE = "kvorum_last_backup_timestamp_seconds"
VALUES = {f"big/{number}": random.Random(number).randbytes(90_000) for number in range(330)}
"""30 MB that do not compress: two parts of an upload, and more after `HELD_AT` than sockets buffer."""
HELD_AT = 19_000_000
IMPATIENT = kvorum_with("kvorum.backup.buckets", PATIENCE_S=1, PAUSE_S_MAX=0.2)
"""The command, with little patience for a store that is down."""
QUIET = kvorum_with("kvorum.cli.progress", LINE_S=3600)
"""The command, without the lines of progress that a slow machine would add to stderr."""


@pytest.fixture(scope="module")
def weed(tmp_path_factory):
    """The object store, which the commands of this module find in their environment."""
    server = Weed(tmp_path_factory.mktemp("weed"))
    with pytest.MonkeyPatch.context() as patch:
        for name, value in server.variables.items():
            patch.setenv(name, value)
        try:
            server.serve()
            yield server
        finally:
            server.kill()


@pytest.fixture(scope="module")
def filled(tmp_path_factory):
    """Three nodes with `VALUES`, an overwritten and a deleted key, and one that will expire."""
    with PatientCluster(tmp_path_factory.mktemp("filled"), settings=SMALL_SEGMENTS) as cluster:
        cluster.start()
        cluster.leader()
        with library.connect(cluster.url + "?values=bytes") as db:
            for key in ("gone", "big/0"):
                db.set(key, b"old")
            db.delete("gone")
            db.set("expires", b"later", ttl=3600)
            for key, value in VALUES.items():
                db.set(key, value)
        yield cluster


@pytest.fixture
def cluster(filled):
    filled.start()
    for node in filled.nodes:
        wait_for(node.ready, "ready node", [node])
    return filled


def done(*arguments):
    found = kvorum(*map(str, arguments), "-o", "json")
    assert found.returncode == 0, found.stderr
    return json.loads(found.stdout)


def shown_by_all(cluster, name):
    """Wait until every node names this backup; what they say of it."""
    for node in cluster.nodes:
        wait_for(lambda node=node: (node.status()["last_backup"] or {}).get("name") == name, "last backup", [node])
    [said] = {json.dumps([node.status()["last_backup"], node.metrics()[GAUGE]]) for node in cluster.nodes}
    return json.loads(said)


def test_encrypted_backup_in_a_bucket_is_shown_proven_and_restored(weed, cluster, tmp_path) -> None:
    """Every node knows of it, also after all were killed; retention leaves it and what is not ours."""
    identity, prefix = pyrage.x25519.Identity.generate(), f"s3://{BUCKET}/nightly/"
    (key := tmp_path / "key.txt").write_text(f"# a comment\r\n{identity}\r\n")
    save = "snapshot", "save", prefix, "--encrypt-to", identity.to_public(), "--url", cluster.url
    obstore.put(weed.store, "nightly/notes.txt", b"not ours")
    first, began = done(*save), time.time()
    saved = done(*save, "--keep", 1)

    assert first["file"] != saved["file"]
    policy, *others = weed.names("nightly/")
    assert policy.startswith(".kvorum-save-keeps-1-for-0s-at-")
    assert others == [saved["file"].removeprefix(prefix), "notes.txt"]
    [listed] = done("snapshot", "list", prefix)["backups"]
    assert (listed["file"], listed["file_bytes"], listed["encrypted"]) == (saved["file"], saved["file_bytes"], True)
    last, gauge = shown_by_all(cluster, saved["file"])
    assert (last["bytes"], last["index"], last["time_ms"] / 1000) == (saved["file_bytes"], saved["index"], gauge)
    assert began - 1 < gauge < time.time()
    assert f"bytes, {saved['file']}" in kvorum("status", "--url", cluster.url).stdout
    assert done("access", "show", "--url", cluster.url)["accounts"] == []
    for node in cluster.nodes:
        node.kill()
    cluster.start()
    assert shown_by_all(cluster, saved["file"]) == [last, gauge]

    assert done("snapshot", "prove", prefix, "--identity", key, "--scratch", tmp_path)["sha256"] == saved["sha256"]
    assert list(tmp_path.iterdir()) == [key]
    with LocalCluster(tmp_path / "new", size=1, settings=SMALL_SEGMENTS) as new:
        assert done("snapshot", "restore", prefix, "--identity", key, *new.nodes[0].arguments[:6])["rows"] > len(VALUES)
        new.start()
        assert new.leader().status()["last_backup"] is None
        with library.connect(new.url + "?values=bytes") as db:
            assert {key: db.get(key) for key in (*VALUES, "gone")} == VALUES | {"gone": None}


@pytest.mark.extended
def test_backup_goes_through_a_pipe(cluster, tmp_path) -> None:
    """Standard output carries nothing but the backup, which plain zstd opens."""
    command = [*QUIET, "snapshot"]
    saved = run([*command, "save", "-", "--url", cluster.url, "-o", "json"], text=False)
    saved.check_returncode()
    restore = [*command, "restore", "-", "-d", str(tmp_path / "data"), "-o", "json"]

    cut = run(restore, input=saved.stdout[:3_000_000], text=False)
    assert (cut.returncode, cut.stderr.count(b"\n"), b"cut short" in cut.stderr) == (1, 1, True)
    restored = run(restore, input=saved.stdout, text=False)
    restored.check_returncode()

    assert json.loads(restored.stdout)["rows"] == json.loads(saved.stderr)["rows"]
    (tmp_path / "plain").write_bytes(zstd.decompress(saved.stdout))
    assert done("snapshot", "status", tmp_path / "plain")["sha256"] == json.loads(saved.stderr)["sha256"]


def test_no_name_becomes_both_an_object_and_a_prefix(weed, tmp_path) -> None:
    """As when the closing slash is forgotten once. SeaweedFS would answer InternalError, or drop the object."""
    library.connect(f"file:{tmp_path}").close()
    for name in ("both/prefix/deep/one", "both/object"):
        obstore.put(weed.store, name, b"precious")
    save = ("snapshot", "save", "--force", "--from-directory", str(tmp_path / "node_0"))
    for place, text in (("prefix", "end it with /"), ("object/", "is an object"), ("object/a/b", "is an object")):
        refused = kvorum(*save, f"s3://{BUCKET}/both/{place}")
        assert (refused.returncode, text in refused.stderr) == (1, True)
    for place in ("object", "pre"):
        assert kvorum(*save, f"s3://{BUCKET}/both/{place}").returncode == 0
    assert weed.names("both/") == ["object", "pre", "prefix/deep/one"]


def test_bucket_that_refuses_gives_one_line(weed, cluster, monkeypatch) -> None:
    """A name that is taken stays as it is, and a wrong secret is not repeated."""
    obstore.put(weed.store, "taken", b"precious")
    taken = run([*QUIET, "snapshot", "save", f"s3://{BUCKET}/taken", "--url", cluster.url])
    empty = kvorum("snapshot", "status", f"s3://{BUCKET}/nothing/")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", f"not-{SECRET}")
    unlisted = kvorum("snapshot", "list", f"s3://{BUCKET}/")
    unsaved = run([*QUIET, "snapshot", "save", f"s3://{BUCKET}/other/", "--url", cluster.url])

    assert obstore.get(weed.store, "taken").bytes() == b"precious"
    for found, text in ((taken, "exists"), (empty, "no backup"), (unlisted, "Signature"), (unsaved, "Signature")):
        assert (found.returncode > 0, found.stderr.count("\n"), SECRET in found.stderr) == (True, 1, False)
        assert text in found.stderr


@contextmanager
def half_way(node, place, folder):
    """A save that has got `HELD_AT` bytes from a node, and gets the rest once the block has ended."""
    held, go_on = threading.Event(), threading.Event()

    def relay(listener):
        passed, (host, port) = 0, node.http_endpoint.split(":")
        with suppress(OSError), listener.accept()[0] as outer, socket.socket() as inner:
            inner.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 18)  # or the kernel might take all the rest
            inner.connect((host, int(port)))
            while data := (side := select.select([outer, inner], [], [])[0][0]).recv(1 << 18):
                (inner if side is outer else outer).sendall(data)
                if (passed := passed + len(data)) > HELD_AT:
                    held.set()
                    go_on.wait()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=relay, args=(listener,), daemon=True).start()
        flags = ["--keep", "1", "--http-endpoints", f"127.0.0.1:{listener.getsockname()[1]}"]
        save = Process([*IMPATIENT, "snapshot", "save", place], flags, folder / "save.out")
        save.start()
        try:
            wait_for(held.is_set, "half of a backup", [save])
            yield save
            go_on.set()
            save.wait(200)
        finally:
            go_on.set()
            save.kill()


@pytest.mark.extended
@pytest.mark.parametrize(
    ("fault", "where"),
    [
        ("leader killed", "bucket"),
        ("store killed", "bucket"),
        ("SIGINT", "bucket"),
        ("SIGTERM", "directory"),
        ("SIGKILL", "directory"),
        ("no space", "directory"),
    ],
)
def test_save_that_breaks_leaves_nothing_that_passes_for_a_backup(fault, where, weed, cluster, tmp_path) -> None:
    """The one before it stays, though only one is to be kept, and it is still the one that the cluster names."""
    place = f"s3://{BUCKET}/{fault.replace(' ', '-')}/" if where == "bucket" else f"{tmp_path}/backups/"
    good = done("snapshot", "save", place, "--url", cluster.url)["file"]
    leader = cluster.leader()

    with half_way(leader, place, tmp_path) as save:
        if fault == "leader killed":
            leader.kill()
        elif fault == "store killed":
            weed.kill()
        elif fault == "no space":  # a write fails as on a full disk; a small one could be mounted only by root
            resource.prlimit(save.pid, resource.RLIMIT_FSIZE, (HELD_AT, HELD_AT))
        else:
            save.signal(signal.Signals[fault])

    cluster.start()
    if not weed.running:
        weed.serve()
    assert save.wait() == {"SIGINT": 130, "SIGTERM": 130, "SIGKILL": -9}.get(fault, 1), save.text
    assert save.text.replace("kvorum: saving", "").count("kvorum: ") == (fault != "SIGKILL")
    assert "Traceback" not in save.text
    assert [each["file"] for each in done("snapshot", "list", place)["backups"]] == [good]
    shown_by_all(cluster, good)
    if where == "directory":
        assert os.stat(good).st_mode & 0o777 == 0o600  # noqa: PTH116
        assert len([*(tmp_path / "backups").iterdir()]) == 1 + (fault == "SIGKILL")


def test_job_with_the_right_to_back_up_can_do_that_and_no_more(tmp_path) -> None:
    """On a closed cluster over TLS. Through a tunnel, because the node's own machine needs no token."""
    certificates, settings = Certificates(tmp_path / "tls"), "[cluster]\nform_closed = true"
    with LocalCluster(tmp_path, size=1, settings=settings, certificates=certificates) as cluster:
        cluster.start()
        node = cluster.leader()
        (tmp_path / "token").write_text(done("user", "add", "job", "--url", cluster.url)["token"])
        with tunnel(node.port - 1000) as (port, _):
            url = f"{cluster.url}&token_file={tmp_path}/token"
            job = "--url", url, "--http-endpoints", f"127.0.0.1:{port}"
            assert "kvorum grant NAME backup" in kvorum("snapshot", "save", f"{tmp_path}/backups/", *job).stderr
            assert (node.status()["last_backup"], node.metrics()[GAUGE]) == (None, 0)

            done("grant", "job", "backup", "--url", cluster.url)

            shown_by_all(cluster, done("snapshot", "save", f"{tmp_path}/backups/", *job)["file"])
            assert "PERMISSION_DENIED" in kvorum("access", "open", *job).stderr
            assert "needs the right to write" in kvorum("set", "k", "v", "--url", url).stderr
        assert done("access", "show", "--url", cluster.url)["closed"]
        assert "cannot be read" not in node.text
