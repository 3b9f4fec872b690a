"""The archiver needs no restart after a store's wrong answer or a changed Secret, and outlasts its nodes."""

import itertools
import json
import re
import shutil
import signal
import socket
import tempfile
import threading
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace

import obstore
import pyrage
import pytest

import kvorum as library
from kvorum.admin.client import NodeConnection
from kvorum.archiver import health
from kvorum.backup import buckets
from kvorum.backup.folders import PlaceError
from kvorum.backup.places import locate
from kvorum.testing import Certificates, Process
from kvorum.testing.process import wait_for
from kvorum_client import Tls
from tests.support.bad_link import Proxy, Relay
from tests.support.fork_server import kvorum_with
from tests.support.harness import kvorum
from tests.support.object_store import BUCKET, Weed

pytestmark = pytest.mark.needs("weed")

HASTY = kvorum_with("kvorum.archiver.supervisor", BEGIN_AGAIN_S=0.5, RETRY_S=0.2)


@pytest.fixture(scope="module")
def weed(tmp_path_factory):
    server = Weed(tmp_path_factory.mktemp("weed"))
    try:
        server.serve()
        yield server
    finally:
        server.kill()


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch):
    monkeypatch.setattr(buckets, "PAUSE_S_MAX", 0.01)
    monkeypatch.setattr(buckets, "LOOK_S", 0)


def name_in(request):
    return request.path.partition("?")[0].removeprefix(f"/{BUCKET}/")


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("fault", ["lost", 200, 400, 404])
def test_one_bad_answer_to_any_request_is_over_with_the_next_attempt(weed, fault):
    """The store refuses to overwrite, and knows no checksums. Its 200 is a lie, with a body that makes no sense."""
    requests, bad = [], [0]

    class Strict(Relay):
        def refusal(self):
            requests.append(self.command)
            if len(requests) == bad[0] and fault != "lost":
                return fault
            if any(name.startswith("x-amz-checksum") for name in self.headers):
                return 400 if "?" in self.path else 501  # an upload in parts would repeat a 501 for minutes
            with suppress(FileNotFoundError):
                return 403 if self.command in {"PUT", "POST"} and obstore.head(weed.store, name_in(self)) else None

        def answered(self):
            return len(requests) != bad[0]

    def twice(call):
        with suppress(PlaceError):
            return call()
        assert fault != "lost"
        return call()

    with Proxy(weed, Strict) as proxy:
        for bad[0] in itertools.count(1):
            requests.clear()
            prefix, names = f"{fault}-{bad[0]}/", (f"backup-{n}" for n in itertools.count())
            folder = locate(f"s3://{BUCKET}/{prefix}", environment=proxy.variables)[0]
            twice(lambda: folder.put("piece", b"piece"))  # noqa: B023
            backup = twice(lambda: (folder.write(name := next(names), [b"backup"], replace=False), name)[1])  # noqa: B023
            twice(folder.sizes)
            twice(lambda: list(folder.read("piece")))  # noqa: B023
            twice(lambda: folder.delete("old"))  # noqa: B023
            if len(requests) < bad[0]:
                break
            assert {"piece", backup} <= set(weed.names(prefix)), requests
    assert set(requests) == {"PUT", "POST", "GET", "HEAD", "DELETE"}


@pytest.mark.parametrize("refuses", [False, True])
def test_many_names_are_deleted_in_one_request_or_else_one_by_one(weed, refuses):
    """Google's S3 interface has no such request. A name that is gone already is no error."""
    requests, prefix, names = [], f"bulk-{refuses}/", [f"piece-{number}" for number in range(20)]

    class Counting(Relay):
        def refusal(self):
            requests.append(self.command)
            return 400 if refuses and self.command == "POST" else None

    for name in [*names[1:], "kept"]:
        obstore.put(weed.store, prefix + name, b"x")
    with Proxy(weed, Counting) as proxy:
        locate(f"s3://{BUCKET}/{prefix}", environment=proxy.variables)[0].delete(*names)
    assert (weed.names(prefix), requests) == (["kept"], ["POST", *["DELETE"] * 20 * refuses])


def test_answer_that_never_comes_holds_a_small_backup_up_only_briefly(weed, monkeypatch):
    """Not for the hour that a whole part may take."""
    monkeypatch.setattr(buckets, "SILENCE_S", 2)
    first, over = threading.Lock(), threading.Event()

    class Silent(Relay):
        def answered(self):
            return not (self.command == "PUT" and first.acquire(blocking=False) and over.wait())

    with Proxy(weed, Silent) as proxy:
        try:
            locate(f"s3://{BUCKET}/silent/", environment=proxy.variables)[0].write("one", [b"one"], replace=False)
        finally:
            over.set()
    assert weed.names("silent/") == ["one"]


def test_new_ca_of_the_store_is_read_from_the_same_file(weed, tmp_path, monkeypatch):
    """No variable changes."""
    monkeypatch.setattr(buckets, "UNREACHED_S", 0.05)
    old, new, bundle = Certificates(tmp_path / "old"), Certificates(tmp_path / "new"), tmp_path / "ca.crt"
    shutil.copy(old.ca, bundle)
    with Proxy(weed, certificates=new) as proxy:
        folder = locate(f"s3://{BUCKET}/ca/", environment=proxy.variables | {"AWS_CA_BUNDLE": str(bundle)})[0]
        with pytest.raises(PlaceError, match="certificate is refused"):
            folder.sizes()
        shutil.copy(new.ca, bundle)
        assert folder.sizes() == {}


def mount(directory, variables):
    """As the kubelet does: all files change with one link."""
    directory.mkdir(exist_ok=True)
    version = Path(tempfile.mkdtemp(prefix="..", dir=directory))
    for name, value in variables.items():
        (version / name).write_text(f"{value}\n")
    (directory / "..new").symlink_to(version.name)
    (directory / "..new").replace(directory / "..data")
    for name in variables:
        with suppress(FileExistsError):
            (directory / name).symlink_to(f"..data/{name}")


@contextmanager
def archiving(nodes, place, tmp_path, *options):
    endpoints = ",".join(node.endpoint for node in nodes)
    arguments = ["archive", place, "--endpoints", endpoints, "--health-file", str(tmp_path / "health"), *options]
    archiver = Process(HASTY, arguments, tmp_path / "archiver.out")
    archiver.start()
    try:
        yield archiver, lambda question: health.probe(tmp_path / "health", question)
    finally:
        archiver.kill()


def restored(place, *options):
    ended = kvorum("export", "--backup", place, *map(str, options))
    return {line["key"]: line["value"] for line in map(json.loads, ended.stdout.splitlines()) if "key" in line}


async def test_archiver_follows_its_secret(weed, make_cluster, tmp_path, monkeypatch):
    """It begins with wrong keys, which its environment keeps, as in a pod. Then the recipients change."""
    node, secret, place = await make_cluster(nodes=1).alone().serve(), tmp_path / "secret", f"s3://{BUCKET}/secret/"
    old, new = (pyrage.x25519.Identity.generate() for _ in range(2))
    good = weed.variables | {"KVORUM_ENCRYPT_TO": str(old.to_public())}
    wrong = good | {"AWS_SECRET_ACCESS_KEY": "wrong", "AWS_SESSION_TOKEN": "expired"}
    mount(secret, wrong)
    with monkeypatch.context() as pod, ExitStack() as stack:
        for name, value in wrong.items():
            pod.setenv(name, value)
        archiver, probe = stack.enter_context(
            archiving([node], place, tmp_path, "--every=1s", f"--credentials-directory={secret}")
        )
        wait_for(lambda: "cannot be listed" in (probe("ready") or ""), "refusal", [archiver], 120)
        assert probe("alive") is None

        mount(secret, good)
        wait_for(lambda: probe("ready") is None and "saved" in archiver.text, "backup", [archiver], 120)
        mount(secret, weed.variables)
        wait_for(lambda: "the recipients stay" in archiver.text, "warning", [archiver], 120)
        mount(secret, good | {"KVORUM_ENCRYPT_TO": new.to_public()})
        wait_for(lambda: archiver.text.count(" archiving   ") > 1, "new run", [archiver], 120)
        before = set(weed.names("secret/"))
        with library.connect(f"kvorum://{node.endpoint}?timeout=60") as db:
            db.set("key", "rotated")
        archiver.stop(120)

    names = [name for name in weed.names("secret/") if ".zst" in name]
    assert all(name.endswith(".age") for name in names)
    pieces = [name for name in names if name not in before and ".log" in name]
    assert pieces
    for name in pieces:
        pyrage.decrypt(bytes(obstore.get(weed.store, f"secret/{name}").bytes()), [new])


async def test_piece_that_is_refused_for_ever_is_made_anew(weed, make_cluster, tmp_path, monkeypatch):
    """As when another archiver has taken its name, and the store refuses to overwrite."""
    node, place, cursed = await make_cluster(nodes=1).alone().serve(), f"s3://{BUCKET}/anew/", []

    class Refuses(Relay):
        def refusal(self):
            if self.command == "PUT" and ".log" in self.path and not cursed:
                cursed.append(self.path)
            return 403 if self.path in cursed else None

    with Proxy(weed, Refuses) as proxy:
        for name, value in proxy.variables.items():
            monkeypatch.setenv(name, value)
        with archiving([node], place, tmp_path, "--every=1s") as (archiver, probe):
            wait_for(lambda: probe("ready") is None, "piece", [archiver], 120)
    assert "the proxy refuses" in archiver.text


async def test_lingering_archiver_stores_what_the_nodes_take_after_its_signal(make_cluster, tmp_path):
    """Its rounds are rare otherwise. A second signal ends it, and it names its last version."""
    node, place = await make_cluster(nodes=1).alone().serve(), f"{tmp_path}/backups/"

    def archived():
        return (node.page().get("archive") or {}).get("stored", 0)

    with (
        archiving([node], place, tmp_path, "--every=50 minutes", "--linger=50m") as (archiver, _),
        library.connect(f"kvorum://{node.endpoint}?timeout=60") as db,
    ):
        wait_for(lambda: "saved" in archiver.text, "backup", [archiver], 120)
        archiver.signal(signal.SIGTERM)
        wait_for(lambda: "stopping" in archiver.text, "signal", [archiver], 120)
        db.set("key", "late")
        wait_for(lambda: restored(place) == {"key": "late"}, "the late write", [archiver], 120)
        stored = archived()
        node.stop()
        with pytest.raises(RuntimeError, match="ended"):
            wait_for(lambda: archiver.signal(signal.SIGTERM), "end", [archiver], 120)
    assert int(re.search(r"last_version=(\d+)", archiver.text)[1]) >= stored > 0


def test_node_whose_name_is_gone_is_reached_at_its_last_address_with_tls_only(tmp_path, monkeypatch):
    """A namespace loses its Service before its pods end. Without TLS, another cluster might have the address."""
    certificates, resolve = Certificates(tmp_path), socket.getaddrinfo

    def only_numbers(host, *more, **named):
        if host == "localhost":
            raise socket.gaierror(socket.EAI_NONAME, "no such name")
        return resolve(host, *more, **named)

    with Proxy(SimpleNamespace(endpoint="", variables={}), certificates=certificates) as server:

        def connect(tls):
            with closing(NodeConnection(f"localhost:{server.server_port}", 60, tls)) as connection:
                connection.connect()

        connect(Tls(str(certificates.ca)))
        monkeypatch.setattr(socket, "getaddrinfo", only_numbers)
        connect(Tls(str(certificates.ca)))
        with pytest.raises(socket.gaierror):
            connect(None)


def test_archiver_that_hangs_is_first_unready_and_then_not_alive(tmp_path, monkeypatch):
    """A long round that stores pieces is no hang, and neither is the pause between rounds."""
    now, file, seen = [0.0], tmp_path / "health", []
    monkeypatch.setattr(health, "monotonic", lambda: now[0])
    state, copier = health.Health(file), SimpleNamespace(failure=None, run=SimpleNamespace(stored=1), round=list)

    def after(seconds):
        now[0] += seconds
        state.publish(copier)
        seen.append((health.probe(file, "ready") is None, health.probe(file, "alive") is None))

    def long_round():
        copier.run.stored = 2
        for seconds in (health.HUNG_S, health.SLOW_S, health.HUNG_S):
            after(seconds)

    after(1)
    state.round(copier)
    after(2 * health.HUNG_S)
    copier.round = long_round
    state.round(copier)
    after(1)
    assert seen == [(False, True), (True, True), (True, True), (False, True), (False, False), (True, True)]
    now[0] += health.SILENT_S
    assert "no longer writes" in health.probe(file, "alive")
