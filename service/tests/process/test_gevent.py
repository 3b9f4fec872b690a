"""A program that gevent has patched: while one greenlet waits for the cluster, the others run."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from typing import TYPE_CHECKING

from tests.support.certificates import Authority
from tests.support.harness import administer

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from tests.support.harness import Cluster

PROGRAM = """
from gevent import monkey

monkey.patch_all()

import asyncio
import sys

import gevent
import gevent.queue

import kvorum

ticks = 0


def tick():
    global ticks
    while True:
        gevent.sleep(0.001)
        ticks += 1


@kvorum.transactional
def move(tr):
    tr.set("a", tr.get("a", 0) - 1)
    tr.set("b", tr.get("b", 0) + 1)


def work(db):
    for _ in range(5):
        db.add("n")
        move(db)


gevent.spawn(tick)
with kvorum.connect(sys.argv[1]) as db:
    gevent.joinall([gevent.spawn(work, db) for _ in range(10)], raise_error=True)
    print(db.get("n"), db.get("a"), db.get("b"))

    changes = db.watch("c")
    before = ticks
    gevent.spawn_later(0.2, db.set, "c", 1)
    print(next(changes).value, ticks > before)

    waiting = gevent.spawn(next, changes)
    gevent.sleep(0.1)
    waiting.kill()
    with db.lock("report", timeout=60):
        print("locked")

    def handle(tr, job):
        if job.value == "exit":
            raise gevent.GreenletExit
        with gevent.Timeout(0.01 if job.value == "timeout" else None):
            began.put(job.value)
            gevent.sleep(600)

    queue, began = kvorum.Queue(db, "jobs", attempts=1), gevent.queue.Queue()
    for value in ("exit", "timeout", "killed"):
        queue.put(value)
    worker = gevent.spawn(queue.work, handle)
    while began.get() != "killed":
        pass
    worker.kill()
    print(*[job.value for job in queue.dead()], queue.stats().oldest.value)

    async def load():
        return await kvorum.connect_async(sys.argv[1]).mirror("flag")

    flags = asyncio.run(load())
    db.set(("flag", 1), True)
    while not flags:  # no other greenlet gets a turn
        pass
try:
    kvorum.connect("memory:")
except kvorum.KvorumError as problem:
    print("start kvorum serve" in str(problem))
"""


async def test_greenlets_share_a_database(make_cluster: Callable[..., Cluster]) -> None:
    """Transactions, changes, locks and jobs, with a host that has to be looked up, and a wait that is given up."""
    cluster = make_cluster(1).alone()
    await cluster.serve()
    url = f"kvorum://localhost:{cluster.nodes[0].endpoint.rpartition(':')[2]}/app?timeout=60"
    ended = await asyncio.to_thread(
        subprocess.run, [sys.executable, "-c", PROGRAM, url], capture_output=True, text=True, timeout=200, check=False
    )
    assert ended.returncode == 0, ended.stderr
    assert ended.stdout.split("\n") == ["50 -50 50", "1 True", "locked", "exit timeout killed", "True", ""]


LATE_PATCH = """
import asyncio
import os
import sys

import kvorum

url, renewed, shown = sys.argv[1:]
app, used, unused = kvorum.Tasks(url), kvorum.connect(url), kvorum.connect(url)
for _ in range(3):
    used.increment("n")

from gevent import monkey

monkey.patch_all()

import gevent


@app.task
def mail():
    pass


def work(db):
    for _ in range(5):
        db.increment("n")
        db.run(lambda tr: tr.set("m", tr.get("m", 0) + 1))


for db in (used, unused, kvorum.connect(url)):
    gevent.joinall([gevent.spawn(work, db) for _ in range(4)], raise_error=True)
changes = used.watch("c")
gevent.spawn_later(0.05, unused.set, "c", 1)
mail.enqueue()
print(used.get("n"), used.get("m"), next(changes).value)


async def read():
    async with kvorum.connect_async(url) as db:
        return await db.get("n")


print(asyncio.run(read()))
os.replace(renewed, shown)
try:
    kvorum.connect(url).get("n")
except kvorum.PermissionDeniedError as problem:
    print("client certificate" in str(problem))
"""


async def test_tls_works_if_gevent_patches_late(make_cluster: Callable[..., Cluster], tmp_path: Path) -> None:
    """With databases that were opened or used before the patch. A new connection still reads the files anew."""
    authority = Authority(tmp_path / "tls")
    cluster = make_cluster(1, settings=authority.settings("localhost") + "[http]\nenabled = true\n")
    cluster.start()
    node = await cluster.ready()
    for command in ("user add shop --certificate shop", "grant shop read app", "grant shop write app", "access close"):
        await administer(node, *command.split())
    shown, renewed = (tmp_path / f"{name}.pem" for name in ("shop", "nobody"))
    for file in (shown, renewed):
        authority.ca.issue_cert(file.stem).private_key_and_cert_chain_pem.write_to_path(file)
    url = f"kvorums://localhost:{node.port}/app?timeout=60&ca_file={authority.file}&cert_file={shown}"
    command = [sys.executable, "-c", LATE_PATCH, url, renewed, shown]
    ended = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, timeout=200, check=False)
    assert (ended.returncode, ended.stdout.split("\n")) == (0, ["63 60 1", "63", "True", ""]), ended.stderr
