"""What nodes export about queues, tasks and schedules."""

from __future__ import annotations

import asyncio
import hashlib
import time

import pytest
from prometheus_client.parser import text_string_to_metric_families

import kvorum
from tests.process.console_page import command, started, user
from tests.process.metrics_page import PAGE, documented, exported
from tests.support.stored_celery import broker
from tests.support.stored_tasks import busy_app
from tests.support.waiting import eventually

pytestmark = pytest.mark.process

JOBS, AGE, OMITTED = "kvorum_queue_jobs", "kvorum_queue_oldest_job_age_seconds", "kvorum_queue_metrics_omitted"


class Scrape:
    """One page; no series may be on it twice."""

    def __init__(self, text):
        self.text = text
        self.samples = [sample for family in text_string_to_metric_families(text) for sample in family.samples]
        assert len({(each.name, *sorted(each.labels.items())) for each in self.samples}) == len(self.samples)

    def by(self, name, label, **labels):
        chosen = [each for each in self.samples if each.name == name and labels.items() <= each.labels.items()]
        return {each.labels.get(label): each.value for each in chosen}

    def waiting(self, label="subspace"):
        return self.by(JOBS, label, state="waiting")


async def scrape(node, holds=lambda _: True):
    """The first page of which something holds."""
    pages = []

    async def so():
        status, text = await asyncio.to_thread(node.http, "/metrics")
        assert status == 200, text
        pages[:] = [Scrape(text)]
        return holds(pages[0])

    await eventually(so, "other metrics", pause=0.1)
    return pages[0]


def connect(*nodes):
    return kvorum.connect_async(f"kvorum://{','.join(node.endpoint for node in nodes)}?timeout=60")


async def test_every_node_counts_jobs_and_goes_on_without_the_leader(make_cluster):
    """All states of tasks and plain queues, as the manual lists them; a node that is not up to date says nothing."""
    cluster, leader = await started(make_cluster, nodes=3, patient=False)
    one_each = dict.fromkeys(("waiting", "delayed", "running", "dead"), 1)

    def is_whole(page):
        counts = [page.by(JOBS, "state", subspace="shop", queue=name) for name in ("mail", "parcels")]
        return counts == [one_each] * 2 and page.by("kvorum_queue_paused", "queue") == {"mail": 1, "parcels": 0}

    async with connect(*cluster.nodes) as root, busy_app(root / "shop") as (app, _):
        began = time.time()
        async with kvorum.AsyncQueue(root / "shop", "parcels", ttl=300) as queue:
            for number in range(4):
                await queue.put(number)
            await queue.put("later", delay=3600)
            await queue.finish(await queue.take(60))
            await queue.fail(await queue.take(60), "no", retry=False)
            await kvorum.AsyncSchedule(queue, "yearly", "@yearly").tick()
            await queue.take(60)
            await app.queue("mail").apause()
            for node in cluster.nodes:
                page = await scrape(node, is_whole)
                for name in ("kvorum_queue_workers", "kvorum_queue_finished_total"):
                    assert page.by(name, "kind") == {"tasks": 1, "queue": 1}
                for name, count in (("kvorum_queue_cancelled_total", 1), ("kvorum_queue_expired_total", 0)):
                    assert page.by(name, "kind") == {"tasks": count}
                assert 0 < page.by(AGE, "queue")["parcels"] <= time.time() - began
                assert began <= page.by("kvorum_schedule_last_run_timestamp_seconds", "schedule")["yearly"]
                assert page.by("kvorum_schedule_next_run_timestamp_seconds", "schedule")["mail"] > began
            section = PAGE.read_text(encoding="utf-8").partition("## Queues and schedules")[2].partition("\n## ")[0]
            ours = ("kvorum_queue_", "kvorum_schedule_")
            assert documented(section) == {k: v for k, v in exported([page.text]).items() if k.startswith(ours)}

    def is_deserted(page):
        workers = page.by("kvorum_queue_workers", "kind")
        dead = page.by(JOBS, "kind", state="dead")  # the task that was running had a single attempt
        states = page.waiting("kind"), dead
        return workers == {"tasks": 0, "queue": 0} and states == ({"tasks": 1, "queue": 2}, {"tasks": 2, "queue": 1})

    for node in cluster.nodes:
        await scrape(node, is_deserted)
    other, last = (node for node in cluster.nodes if node is not leader)
    leader.kill()
    other.kill()
    assert is_deserted(await scrape(last))
    last.kill()
    last.start()
    await eventually(lambda: asyncio.to_thread(answers, last), "the node answers")
    assert (await scrape(last)).waiting() == {}


def answers(node):
    try:
        return node.http("/livez")[0] == 200
    except OSError:
        return False


async def test_queues_are_found_in_any_subspace_and_forgotten_when_deleted(make_cluster):
    """Those that were there before the first scrape, among many keys, and later ones; no two share their labels."""
    _, node = await started(make_cluster)
    before = {(): "", ("a", "b"): "a/b", ("a/b",): "a%2Fb", ("t", "2999"): "t/2999", ("t", 2999): "t/[2999]"}
    async with connect(node) as root:
        await root.set_many({("t", number, "name"): 1 for number in range(3000)})
        await root.set_many({("t", str(number), "name"): 1 for number in range(3000)})
        for path in before:
            await kvorum.AsyncQueue(root / path if path else root, "q").put(1)
        page = await scrape(
            node, lambda page: page.by("kvorum_queue_search_complete", None) == {None: 1} and page.waiting()
        )
        assert page.waiting() == dict.fromkeys(before.values(), 1)

        late = root / ("t", b"\xff", 7)
        await kvorum.Tasks(late).task(name="t")(lambda: None).using(delay=0.001).aenqueue()
        await scrape(node, lambda page: page.by(AGE, "subspace", kind="tasks").get("t/[b'\\xff']/[7]", 0) > 0)
        await root.clear("t")
        await scrape(node, lambda page: page.waiting().keys() == {"", "a/b", "a%2Fb"})


async def test_queues_of_celery_are_counted_without_a_worker(make_cluster):
    """Also those that appear after the first scrape. Replies get no series, and a later format costs only itself."""
    _, node = await started(make_cluster)
    async with connect(node) as root:
        db, began = root.with_codec("bytes"), time.time()
        await (db / "shop").set_many(broker("mail", began - 1000))
        page = await scrape(node, lambda page: page.waiting())
        assert page.by(JOBS, "state", kind="celery", subspace="shop") == {"waiting": 2, "running": 1, "dead": 2}
        assert 1000 <= page.by(AGE, "queue")["mail"] <= time.time() - began + 1000
        assert page.by("kvorum_queue_workers", "queue") == {"mail": 0}
        assert page.by("kvorum_queue_finished_total", "queue") == {}

        await (db / ("t", 7)).set_many(broker("mail", began, aside=1001))
        await db.set(("t", 7, "kvorum.celery", "consumer", "w", "alive"), b'["mail"]')
        await (db / "later").set_many(broker("mail", began) | {("kvorum.celery", "format"): b"2"})
        page = await scrape(node, lambda page: page.by(OMITTED, "reason")["unreadable"] == 1)

    assert page.by(JOBS, "subspace", state="dead") == {"shop": 2, "t/[7]": 1000}
    assert page.by("kvorum_queue_workers", "subspace") == {"shop": 0, "t/[7]": 1}


async def test_limit_is_shared_and_what_is_left_out_is_counted(make_cluster):
    """A subspace with many queues crowds out no other; foreign keys and a later format cost only their own queue."""
    _, node = await started(make_cluster, "[http]\nqueue_metrics_max = 6\n")
    async with connect(node) as root:
        for number in range(10):
            await kvorum.AsyncQueue(root / "a", f"q{number}").put(1)
        for end in "12":
            await kvorum.AsyncQueue(root / "z", '"\\\n' + "é" * 110 + end).put(1)
        await root.set(("bad", "kvorum.queues", "q", "waiting", None), "no job")
        await root.set(("later", "kvorum.tasks", "format"), 2)

        page = await scrape(node, lambda page: page.by(OMITTED, "reason") == {"limit": 7, "unreadable": 2})

    assert [*page.by(JOBS, "queue", subspace="a")] == ["q0", "q1", "q2"]
    assert [len(name) for name in page.by(JOBS, "queue", subspace="z")] == [100, 100]


@pytest.mark.parametrize(("setting", "shown"), [("open", False), ("always", True)])
async def test_closed_cluster_shows_digests_unless_names_are_wanted(make_cluster, setting, shown):
    """Names are parts of keys, and the page needs no token."""
    _, node = await started(make_cluster, f'[http]\nqueue_names = "{setting}"\n')
    async with connect(node) as root:
        await kvorum.AsyncQueue(root / "acme", "layoffs").put(1)
    await scrape(node, lambda page: page.waiting("queue") == {"layoffs": 1})
    await user(node, "ops", "admin")
    await command(node, "access", "close")

    page = await scrape(node, lambda page: page.waiting())

    digest = "#" + hashlib.sha256(b"layoffs").hexdigest()[:12]
    assert page.waiting("queue") == {"layoffs" if shown else digest: 1}
    assert ("acme" in page.text) == shown
