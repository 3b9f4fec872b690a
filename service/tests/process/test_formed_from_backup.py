"""With `[restore] from`, a new cluster is formed from a backup, and from nothing else (docs/operations/restore.md)."""

from __future__ import annotations

import asyncio
import json
import random
import shutil
import threading
from contextlib import closing
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import pytest
from pyrage import x25519

from tests.releases.released import named
from tests.support.harness import Cluster, administer, kvorum, refused_at_last, says, take_no_write, write
from tests.support.waiting import eventually
from tests.support.wire import get, set_key


def restoring(source, *more):
    return "\n".join(["[restore]", f'from = "{source}"', *more])


@pytest.fixture(scope="module")
def saved(tmp_path_factory):
    """Two encrypted backups of an open cluster under one prefix; the newer one has more keys, and several megabytes."""
    folder = tmp_path_factory.mktemp("saved")
    prefix, identity, key = folder / "backups", folder / "identity", x25519.Identity.generate()
    prefix.mkdir()
    identity.write_text(f"{key}\n")
    cluster, wanted, chance = Cluster(folder, 1), {}, random.Random(0)

    async def fill():
        node = await cluster.ready()
        for count, size in ((5, 10), (100, 60_000)):
            for number in range(count):
                name = b"%d/%d" % (size, number)
                wanted[name] = chance.randbytes(size).hex()[:size].encode()
                assert (await node.call(set_key(name, wanted[name]))).ok
            await administer(node, "snapshot", "save", f"{prefix}/", "--encrypt-to", str(key.to_public()))

    cluster.start()
    try:
        asyncio.run(fill())
    finally:
        cluster.end()
    older, newest = sorted(prefix.iterdir(), key=lambda file: file.stat().st_size)
    return SimpleNamespace(
        prefix=prefix, older=older, newest=newest, wanted=wanted, identity=identity, key=f'identity_file = "{identity}"'
    )


@pytest.fixture
def store(saved, tmp_path):
    """Answers like S3 for the newest backup, but holds back the end of it until `flows` is set."""
    content, flows, requests = saved.newest.read_bytes(), threading.Event(), []

    class Handler(BaseHTTPRequestHandler):
        def do_HEAD(self):
            requests.append(self.command)
            self.send_response(200)
            self.send_header("Content-Length", str(len(content)))
            self.send_header("Last-Modified", "Fri, 25 Dec 2026 00:00:00 GMT")
            self.send_header("ETag", '"1"')
            self.end_headers()

        def do_GET(self):
            self.do_HEAD()
            self.wfile.write(content[:-1000])
            flows.wait()
            self.wfile.write(content[-1000:])

        def log_message(self, *_):
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.handle_error = lambda *_: None  # nodes are killed while they read
    threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
    secret = tmp_path / "secret"
    secret.mkdir()
    keys = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
    for name, value in {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{server.server_port}", **keys}.items():
        (secret / name).write_text(f"{value}\n")
    settings = restoring("s3://safe/one.snapshot", saved.key, f'credentials_directory = "{secret}"')
    yield SimpleNamespace(settings=settings, flows=flows, requests=requests, secret=secret)
    flows.set()
    server.shutdown()
    server.server_close()


async def is_midway(node):
    async def so():
        return (await asyncio.to_thread(node.page)).get("restore", {}).get("read_bytes", 0) > 0

    await eventually(so, f"{node} has read a part of the backup")


async def has_failed(node, why):
    async def so():
        return why in (await asyncio.to_thread(node.page)).get("waits_for", "")

    await eventually(so, f"{node} waits because {why!r}")
    await says(node, why)
    page = node.page()
    assert why in page["restore"]["error"]
    assert (page["membership"], node.ready()) == ("unborn", False)


async def test_newest_backup_forms_the_cluster_once(saved, make_cluster) -> None:
    """Later writes outlast restarts and the first node's disk; only when all disks are lost is it restored again."""
    cluster = make_cluster(3, restoring(f"{saved.prefix}/", saved.key), patient=False)
    cluster.start()
    await cluster.is_one(saved.wanted)
    first = cluster.nodes[0]
    page, later = first.page(), await write(first, 5)
    assert page["restore"]["backup"] == str(saved.newest)
    assert not any("called_from_cluster" in node.page() for node in cluster.nodes), "it is their own by now"

    cluster.kill()
    shutil.rmtree(cluster.data_directory(0))
    cluster.start()
    await cluster.is_one(saved.wanted | later)
    assert first.page()["cluster_id"] == page["cluster_id"]
    assert "restore" not in first.page()
    assert {node.page()["restored_from"]["name"] for node in cluster.nodes} == {str(saved.newest)}

    cluster.kill()
    shutil.rmtree(cluster.folder / "data")
    cluster.start()
    await cluster.is_one(saved.wanted)
    assert first.page()["cluster_id"] != page["cluster_id"]
    assert (await first.call(get(next(iter(later))))).value != next(iter(later.values()))


@pytest.mark.extended
async def test_drill_saves_nothing_into_the_prefix_of_the_original(saved, make_cluster, tmp_path) -> None:
    """Whichever node is asked. If it is told to, and the original saves again, status and metric say so."""
    prefix = shutil.copytree(saved.prefix, tmp_path / "backups")
    recipient = str(x25519.Identity.generate().to_public())
    before, save = sorted(prefix.iterdir()), ("snapshot", "save", f"{prefix}/", "--encrypt-to", recipient)
    cluster = make_cluster(2, restoring(f"{prefix}/", saved.key))
    cluster.start()
    await cluster.is_one(saved.wanted)
    for node in cluster.nodes:
        refused = await asyncio.to_thread(kvorum, *save, "--endpoints", f"127.0.0.1:{node.port}")
        assert (refused.returncode, "is a copy" in refused.stderr, sorted(prefix.iterdir())) == (1, True, before)
    shown = " ".join((await administer(node, "status")).split())
    assert ("restored from:" in shown, "none since the restore" in shown) == (True, True)

    await administer(node, *save, "--take-over")
    assert "\nkvorum_backup_prefix_doubtful 0" in node.http("/metrics")[1]
    rival = shutil.copy(before[0], prefix / f"kvorum-29990101T000000Z-{'a' * 32}-1.snapshot.zst.age")
    await administer(node, *save)
    assert "\nkvorum_backup_prefix_doubtful 1" in node.http("/metrics")[1]
    assert "must name a backup" in " ".join((await administer(node, "status")).split())
    rival.unlink()
    await administer(node, *save)
    assert "\nkvorum_backup_prefix_doubtful 0" in node.http("/metrics")[1]


async def test_bad_backup_gives_an_error_and_no_cluster(saved, make_cluster, tmp_path) -> None:
    """Missing, wrongly keyed, cut or damaged: neither an older one nor or_empty helps. Once mended, it is restored."""
    prefix, identity, whole = tmp_path / "backups", tmp_path / "identity", saved.newest.read_bytes()
    identity.write_text(str(x25519.Identity.generate()))
    cluster = make_cluster(2, restoring(f"{prefix}/", f'identity_file = "{identity}"', "or_empty = true"))
    node, newest = cluster.nodes[0], prefix / saved.newest.name
    middle = len(whole) // 2

    async def fails(why):
        node.start()
        await has_failed(node, why)
        assert node.stop() == 0

    cluster.nodes[1].start()
    await fails("No such file")
    shutil.copytree(saved.prefix, prefix)
    await fails("cannot be opened")
    shutil.copy(saved.identity, identity)
    for bad in (whole[:middle], whole[:middle] + bytes([whole[middle] ^ 1]) + whole[middle + 1 :]):
        newest.write_bytes(bad)
        await fails(f"{newest} is not a whole snapshot")
    node.start()
    await has_failed(node, "not a whole snapshot")
    newest.write_bytes(whole)
    await cluster.is_one(saved.wanted)
    assert len(list(cluster.data_directory(0).glob("state*"))) == 1


async def test_empty_prefix_forms_an_empty_cluster_only_if_allowed(make_cluster, tmp_path) -> None:
    """And a single backup that is missing never does."""
    prefix = tmp_path / "backups"
    prefix.mkdir()
    strict = make_cluster(2, restoring(f"{prefix}/"))
    single = make_cluster(2, restoring(prefix / "one.snapshot", "or_empty = true"))
    lenient = make_cluster(2, restoring(f"{prefix}/", "or_empty = true"))
    for cluster in (strict, single, lenient):
        cluster.start()

    await lenient.ready()
    await has_failed(strict.nodes[0], "there is no backup")
    await has_failed(single.nodes[0], "one.snapshot")
    await take_no_write([*strict.nodes, *single.nodes], 0.2)


@pytest.mark.extended
async def test_restore_that_is_killed_or_stopped_begins_again(saved, store, make_cluster) -> None:
    """Meanwhile the node answers its probes, and a store that hangs does not keep it from stopping."""
    cluster = make_cluster(2, store.settings)
    first = cluster.nodes[0]
    cluster.start()
    await is_midway(first)
    assert [first.http(path)[0] for path in ("/startupz", "/livez", "/readyz")] == [200, 200, 503]
    first.kill()
    first.start()
    await is_midway(first)
    assert first.stop() == 0

    store.flows.set()
    first.start()
    await cluster.is_one(saved.wanted)
    assert store.requests.count("GET") == 3


@pytest.mark.extended
async def test_data_that_turns_up_ends_the_restore(store, make_cluster) -> None:
    """The peers' cluster comes back while the first node reads the backup: it joins that, and drops what it read."""
    cluster = make_cluster(3, patient=False)
    wanted = await write(await cluster.serve(), 5)
    await cluster.all_vote()
    cluster.kill()
    data, aside = cluster.folder / "data", cluster.folder / "aside"
    data.rename(aside)
    cluster.config.write_text(f"{cluster.config.read_text()}\n{store.settings}\n")
    cluster.start()
    await is_midway(cluster.nodes[0])

    for number in (1, 2):
        cluster.nodes[number].kill()
    for number in (1, 2):
        shutil.rmtree(data / f"node_{number}")
        (aside / f"node_{number}").rename(data / f"node_{number}")
        cluster.nodes[number].start()
    await cluster.is_one(wanted)
    assert "restore" not in cluster.nodes[0].page()
    assert len(list(cluster.data_directory(0).glob("state*"))) == 1


async def test_keys_that_come_late_are_found(saved, store, make_cluster) -> None:
    """A Secret may be made after the pods."""
    cluster = make_cluster(2, store.settings)
    key = store.secret / "AWS_SECRET_ACCESS_KEY"
    aside = key.rename(store.secret / "aside")
    store.flows.set()
    cluster.start()
    await has_failed(cluster.nodes[0], "no keys for s3://safe/")
    with closing(HTTPConnection("127.0.0.1", cluster.nodes[0].port - 1000)) as job:
        job.request("GET", "/snapshot", headers={"Authorization": "Bearer of-the-backup-job"})
        assert b"no cluster yet" in job.getresponse().read()
    aside.rename(key)
    await cluster.is_one(saved.wanted)


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("by", ["setting", "command"])
async def test_restored_cluster_is_closed_before_it_serves(make_cluster, tmp_path, by) -> None:
    """The backup is of the first release, which knew no rights; writes without a token are tried all the time."""
    named("0.1.0").extract("standalone", tmp_path / "old")
    (identity,) = (tmp_path / "old").rglob("kvorum.json")
    file = tmp_path / "old.snapshot"
    done = await asyncio.to_thread(kvorum, "snapshot", "save", str(file), "--from-directory", str(identity.parent))
    assert done.returncode == 0, done.stderr
    cluster = make_cluster(2, f"[cluster]\nform_closed = true\n{restoring(file) if by == 'setting' else ''}")
    if by == "command":
        flags = ("--config", str(cluster.config), "--node-id", "0")
        done = await asyncio.to_thread(kvorum, "snapshot", "restore", str(file), *flags)
        assert done.returncode == 0, done.stderr

    cluster.start()
    await asyncio.gather(*map(refused_at_last, cluster.nodes))
    await cluster.all_vote()
    await cluster.same_state()
    assert json.loads(await administer(cluster.nodes[1], "access", "show", "-o", "json"))["closed"]


def test_mistyped_key_stops_the_start(tmp_path) -> None:
    """With a mere warning, the node would form an empty cluster."""
    file = tmp_path / "kvorum.toml"
    file.write_text('[restore]\nform = "backups/"\n')
    done = kvorum("check-config", "--config", str(file))

    assert done.returncode != 0
    assert "unknown key form in [restore]" in done.stderr
