"""What the broker promises to Celery's workers."""

import contextlib
import os
import signal
import time

import psutil
import pytest
from kombu.exceptions import OperationalError

from kvorum.testing import wait_for
from kvorum_client.celery import _urls
from kvorum_client.celery.stored import READY, Store, entry_of

MORE = """
import sys

@app.task(acks_late=True)
def hog(seconds):
    note("begin hog")
    ctypes.PyDLL(None).sleep(seconds)

@app.task(acks_late=True, reject_on_worker_lost=True)
def killer(how):
    note(f"begin {how}")
    os._exit(1) if how == "crash" else sys.exit(1)

@app.task
def early(name):
    held.run(name)

@app.task(bind=True, acks_late=True)
def stubborn(self):
    from celery.exceptions import Reject
    note("begin stubborn")
    if (HERE / "notes").read_text().count("stubborn") < 4:
        raise Reject(requeue=True)
"""


def survey(site, queue="celery"):
    with site.app.connection() as connection:
        return connection.transport.link.call(lambda store: Store.survey(store, queue))[:3]


def keepers(worker):
    found = []
    for each in psutil.Process(worker.pid).children():
        with contextlib.suppress(psutil.NoSuchProcess):
            found += [each] if each.status() != "zombie" and "_keeper" in " ".join(each.cmdline()) else []
    return found


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"])
def test_a_worker_runs_tasks_obeys_and_reports(site, pool):
    """Countdowns raise the prefetch. A warm shutdown acks what has run, and gives back the rest."""
    events = []
    with site.app.connection() as connection:
        receiver = site.app.events.Receiver(connection, handlers={"*": lambda event: events.append(event["type"])})
        with receiver.consumer_context(wakeup=False) as (listening, *_):
            worker = site.worker(pool, "-E", "--prefetch-multiplier=1", mingle=pool == "gevent")
            later = [site.task("mark", number).apply_async(countdown=3600) for number in range(5)]
            site.until(lambda: site.app.control.ping([worker.name], timeout=1))
            site.app.control.revoke("unwanted", reply=True, destination=[worker.name], timeout=60)
            site.task("mark", "unwanted").apply_async(task_id="unwanted")
            site.task("held", "a").delay()
            site.until(lambda: site.notes("begin"))
            assert len(site.app.control.inspect([worker.name], timeout=60).scheduled()[worker.name]) == len(later)
            assert len(keepers(worker)) == (pool != "prefork")
            assert "kvorum misses" not in worker.text
            os.kill(worker.pid, signal.SIGTERM)
            site.release("a")
            while not {"worker-online", "task-started", "task-revoked", "worker-offline"} <= {*events}:
                listening.drain_events(timeout=60)
    site.until(lambda: survey(site) == (5, 0, 0))
    assert site.notes("begin") == ["a"]


@pytest.mark.extended
def test_a_task_that_holds_the_gil_keeps_its_message(url, make_site):
    """The keeper is replaced, outlasts Ctrl-C, and ends the lease when its worker is killed."""
    site = make_site(url, MORE, broker_transport_options={"lease": 3})
    worker = site.worker("solo")
    [first] = site.until(lambda: keepers(worker))
    first.kill()
    [keeper] = site.until(lambda: [each for each in keepers(worker) if each != first])
    keeper.send_signal(signal.SIGINT)
    site.until(keeper.net_connections)
    assert url not in " ".join(keeper.cmdline())
    alive = [key for key in _urls.database(url).keys("consumer") if key[-1] == "alive"]
    with _urls.database(url).watch(alive[0]) as changes:
        site.task("hog", 5).delay().get(60)
        with pytest.raises(TimeoutError):
            changes.next(0.1)
    site.task("early", "e").delay()
    site.until(lambda: "e" in site.notes("begin") and survey(site) == (0, 0, 0), "ack while the task runs")
    site.release("e")
    site.task("held", "a").delay()
    site.until(lambda: "a" in site.notes("begin"))
    assert keepers(worker) == [keeper]
    os.kill(worker.pid, signal.SIGKILL)
    site.worker("solo")
    site.until(lambda: site.notes("begin") == ["hog", "e", "a", "a"])
    site.until(lambda: not keeper.is_running() or keeper.status() == "zombie")


def test_tasks_that_end_children_or_the_consumer_are_set_aside(url, make_site):
    """A task that asks to be requeued is not."""
    sooner = "from kvorum_client.celery import stored\nstored.DEATHS_MAX = 2\n"
    site = make_site(url, MORE + sooner, worker_lost_wait=0.1)
    for how in "crash", "exit":
        site.task("killer", how).delay()
    stubborn = site.task("stubborn").delay()
    with site.app.connection() as connection:
        connection.Producer().publish([[], {}, {}], routing_key="celery", headers={"task": "jobs.add"})  # no id
    site.worker("prefork")
    stubborn.get(60)
    site.until(lambda: survey(site) == (0, 0, 3), timeout_s=120)
    assert [site.notes("begin").count(how) for how in ("crash", "exit")] == [2, 2]


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_a_task_that_has_not_begun_collects_no_further_deaths(node, url, make_site, pool):
    """Both tasks have been through one death. The first runs when its worker is killed, and the second waits."""
    site, db = make_site(url, broker_transport_options={"lease": 1}), _urls.database(url)
    for name in "ab":
        site.task("held", name).delay()

    def entries(prefix):
        return [entry_of((), value) for _, value in db.items(prefix)]

    for key, value in [*db.items(("queue", "celery", READY))]:
        db.set(key, entry_of((), value)._replace(deaths=1, redelivered=True).value())
    worker = site.worker(pool, concurrency=1)
    site.until(lambda: site.notes("begin") and [each.is_spared for each in entries("held")] == [False, True])
    worker.kill_all()
    with site.app.connection() as other:
        assert other.default_channel.basic_get("other") is None  # now it looks after the dead
        wait_for(lambda: not db.count("held"), "return", node.nodes)
    assert [each.deaths for each in entries(("queue", "celery", READY))] == [2, 1]


def test_without_prefetch_a_busy_worker_takes_nothing(url, make_site):
    """With ``worker_disable_prefetch``."""
    site = make_site(url, worker_disable_prefetch=True)
    for name in "abc":
        site.task("held", name).delay()
    worker = site.worker("threads")
    site.until(lambda: len(site.notes("begin")) == 2)
    assert site.app.control.ping([worker.name], timeout=60)
    assert survey(site) == (1, 2, 0)
    site.release("a")
    site.until(lambda: "c" in site.notes("begin"))


@pytest.mark.extended
@pytest.mark.parametrize("pool", ["prefork", "gevent"])
def test_a_thawed_worker_drops_the_countdowns_that_others_have(url, make_site, pool):
    """It stands still beyond its lease, until they are due."""
    site = make_site(url, broker_transport_options={"lease": 2})
    worker = site.worker(pool)
    site.task("mark", "late").apply_async(countdown=4)
    due = time.monotonic() + 4
    site.until(lambda: "received" in worker.text)
    os.kill(worker.pid, signal.SIGSTOP)
    with site.app.connection() as other:
        site.until(lambda: other.default_channel.basic_get("celery", no_ack=True))
    time.sleep(max(0, due - time.monotonic()))
    os.kill(worker.pid, signal.SIGCONT)
    site.task("mark", "next").delay().get(60)
    assert site.notes("begin") == ["next"]


def test_an_answer_that_finds_no_room_is_replaced_by_an_error(url, make_site):
    """The worker neither waits for room nor seems idle. Here only the reserve has room."""
    full = """
        from kvorum_client import QuotaExceededError
        from kvorum_client.celery._link import Link
        transact = Link.transact
        async def only_reserve(link, body, **options):
            if options.get("part", "acks") is None:
                raise QuotaExceededError("the store is full")
            return await transact(link, body, **options)
        Link.transact = only_reserve
    """
    site = make_site(url, full)
    site.task("mark", "x" * 300_000).apply_async(countdown=3600)
    worker = site.worker()
    site.until(lambda: "received" in worker.text)
    answer = site.app.control.inspect([worker.name], timeout=60).scheduled()
    assert answer == {worker.name: {"error": "the answer was not sent: kvorum: the store is full"}}


def test_a_message_that_celery_refuses_is_logged_and_dropped(site):
    """As on Redis. It costs only itself."""
    refused = {
        "Can't decode message body": ("{", "jobs.add", "application/json"),
        "unregistered task": ("[[], {}, {}]", "jobs.unknown", "application/json"),
        "Refusing to deserialize": ("x", "jobs.add", "application/x-python-serialize"),
    }
    with site.app.connection() as connection:
        for body, task, kind in refused.values():
            connection.Producer().publish(body, "celery", content_type=kind, headers={"task": task, "id": task})
    worker = site.worker()
    assert site.task("add", 1, 2).delay().get(60) == 3
    site.until(lambda: survey(site) == (0, 0, 0))
    assert [line for line in refused if line not in worker.text] == []


def test_a_thawed_worker_drops_what_waits_for_a_thread(url, make_site):
    """Celery cannot take it out of that pool."""
    site = make_site(url, broker_transport_options={"lease": 2})
    site.task("held", "a").delay()
    site.task("mark", "taken").delay()
    worker = site.worker("threads", concurrency=1)
    site.until(lambda: site.notes("begin") and worker.text.count("received") == 2)
    os.kill(worker.pid, signal.SIGSTOP)
    with site.app.connection() as other:
        for _ in range(2):
            site.until(lambda: other.default_channel.basic_get("celery", no_ack=True))
    os.kill(worker.pid, signal.SIGCONT)
    site.until(lambda: "went to others" in worker.text)
    site.release("a")
    site.task("mark", "next").delay().get(60)
    assert site.notes("begin") == ["a", "next"]


def test_a_soft_time_limit_ends_the_wait_of_a_task_but_not_of_its_chain(site):
    """The limit strikes in the first try of each put. Afterwards the process of a test's worker is a caller again."""
    program = """if True:
        import jobs
        from celery.contrib.testing.worker import start_worker
        from celery.exceptions import SoftTimeLimitExceeded
        from kvorum_client.celery import stored
        from kvorum_client.celery import _insides
        put, struck = stored.Store.put, set()
        def late(store, entry, body):
            if entry.task == "jobs.mark" and entry.task_id not in struck:
                struck.add(entry.task_id)
                raise SoftTimeLimitExceeded
            put(store, entry, body)
        stored.Store.put = late
        @jobs.app.task
        def sender():
            jobs.mark.delay("sent")
        with start_worker(jobs.app, perform_ping_check=False, loglevel="critical", shutdown_timeout=60):
            print((jobs.add.s(1, 2) | jobs.mark.s()).delay().get(60))
            print(type(sender.delay().get(60, propagate=False)).__name__)
        print(_insides.workers())
    """
    output = site.run("-W", "ignore", "-c", program).stdout
    assert output.split() == ["3", "SoftTimeLimitExceeded", "{}"], output


def test_an_outage_is_a_pause(own_node, make_site):
    """It is longer than the lease and the timeout. A chain goes on, a caller fails, and a new worker waits."""
    options = {"broker_transport_options": {"lease": 3}, "task_ignore_result": True, "broker_connection_timeout": 0.1}
    site = make_site(f"{own_node.url}/app?timeout=2", **options)
    first = site.worker("threads", "-E")
    (site.task("held", "a") | site.task("mark", "next", immutable=True)).delay()
    site.task("held", "b").delay()
    site.until(lambda: len(site.notes("begin")) == 2)
    own_node.nodes[0].kill()
    site.release("a")
    second = site.worker("solo", wait=False)
    with pytest.raises(OperationalError):
        site.task("mark", "refused").delay()
    site.until(lambda: "Cannot connect" in second.text)
    own_node.nodes[0].start()
    site.until(lambda: "next" in site.notes("begin") and second.name in site.notes("ready"))
    site.release("b")
    site.until(lambda: survey(site) == (0, 0, 0))
    assert sorted(site.notes("begin")) == ["a", "b", "next"]
    assert "Connection to broker lost" not in first.text


@pytest.mark.extended
def test_a_cold_shutdown_ends_the_wait_for_acks(own_node, make_site):
    """In an outage."""
    sooner = "from kvorum_client.celery import _pump\n_pump.CLOSE_S = 0.1\n"
    site = make_site(f"{own_node.url}/app?timeout=2", sooner, task_ignore_result=True)
    site.task("held", "a").delay()
    worker = site.worker("solo")
    site.until(lambda: site.notes("begin"))
    own_node.nodes[0].kill()
    site.release("a")
    site.until(lambda: "succeeded" in worker.text)
    os.kill(worker.pid, signal.SIGQUIT)
    worker.process.wait(60)


def test_a_forked_child_leaves_its_parent_its_message(site):
    """The child goes on with the inherited connection, as under a web server that forks."""
    program = """if True:
        import os, jobs
        connection = jobs.app.connection()
        simple = connection.SimpleQueue("q")
        simple.put("a"), simple.put("b")
        held = simple.get_nowait()
        if not os.fork():
            print(connection.SimpleQueue("q").get(timeout=60).payload, flush=True)
            connection.close()
            os._exit(0)
        os.wait()
        print(len(simple))
        held.ack()
    """
    assert site.run("-W", "ignore", "-c", program).stdout.split() == ["b", "1"]
    assert survey(site, "q") == (1, 0, 0)
