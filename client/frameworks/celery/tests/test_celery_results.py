"""States and results: how they are stored, and how callers wait for them."""

import multiprocessing
import pickle
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
from celery import Celery, chord, exceptions, states
from celery.app.task import Context
from kombu.exceptions import EncodeError, OperationalError

from kvorum.testing import wait_for
from kvorum_client import HistoryGoneError, PermissionDeniedError, QuotaExceededError, Watch
from kvorum_client.celery._urls import database
from kvorum_client.database import Database


def application(url, **settings):
    app = Celery("results", set_as_current=False)
    app.conf.update({"broker_url": "memory://", "result_backend": url} | settings)
    return app


@pytest.fixture
def app(url):
    return application(url)


@pytest.fixture
def down():
    """The URL of a port of this test, where nothing listens."""
    with socket.socket() as port:
        port.bind(("127.0.0.1", 0))
        yield f"kvorum://127.0.0.1:{port.getsockname()[1]}?timeout=0.1"


def requests(nodes, *methods):
    """How many requests of these methods the first node has answered."""
    names = [f'method="{method}"' for method in methods]
    counts = nodes.nodes[0].metrics().items()
    return sum(n for key, n in counts if key.startswith("kvorum_rpc_requests_total") and any(m in key for m in names))


def in_steps(*steps):
    """An `on_interval` that takes one step at each call. Its first call comes before the first read."""
    left = iter(steps)
    return lambda: next(left, nothing)()  # noqa: PLW0108 - the next one at each call


def nothing():
    pass


def test_get_sees_each_state_and_the_result(app):
    """A callback of `then` runs too."""
    result, seen, called = app.AsyncResult("t"), [], []
    result.then(lambda done: called.append(done.result))

    def work():
        app.backend.store_result("t", {"done": 1}, "PROGRESS")
        app.backend.store_result("t", {"done": 2}, "PROGRESS")
        app.backend.mark_as_done("t", 3)

    assert result.get(60, on_message=seen.append, on_interval=in_steps(nothing, work)) == 3
    assert [meta["result"] for meta in seen] == [{"done": 1}, {"done": 2}, 3]
    assert called == [3]


def test_get_times_out_without_polling(app, node):
    """A timeout of 0 still finds a result that is there."""
    ticks, before = [], requests(node, "get", "getMany", "watch")
    with pytest.raises(exceptions.TimeoutError):
        app.AsyncResult("t").get(0.3, interval=0.01, on_interval=lambda: ticks.append(1))
    assert len(ticks) >= 2
    assert requests(node, "get", "getMany", "watch") - before <= 3
    app.backend.mark_as_done("t", 3)
    assert app.AsyncResult("t").get(0) == 3


def test_a_usual_result_takes_one_request(app, node):
    """Also after the state STARTED."""
    methods = "get", "getMany", "atomicCommit", "setKey", "getReadVersion"
    app.backend.mark_as_done("first", 0)
    before = requests(node, *methods)
    app.backend.mark_as_done("a", 1)
    app.backend.mark_as_started("b")
    app.backend.mark_as_done("b", 2)
    assert requests(node, *methods) - before == 3


def test_get_works_in_threads_and_after_a_fork(app):
    """All of them use one back end."""
    backend = app.backend

    def wait(n):
        done = in_steps(nothing, lambda: backend.mark_as_done(f"t{n}", n))
        return app.AsyncResult(f"t{n}", backend=backend).get(60, on_interval=done)

    with ThreadPoolExecutor(8) as pool:
        assert [*pool.map(wait, range(24))] == [*range(24)]
    child = multiprocessing.get_context("fork").Process(target=wait, args=(99,))
    child.start()
    child.join(60)
    assert (child.exitcode, app.AsyncResult("t99").result) == (0, 99)


def test_get_works_in_greenlets(site):
    """Each waits while the others run."""
    program = """if True:
        from gevent import monkey; monkey.patch_all()
        import gevent
        from jobs import app
        waits = [gevent.spawn(app.AsyncResult(f"t{n}").get, 60) for n in range(50)]
        gevent.sleep(0.1)
        for n in range(50):
            app.backend.mark_as_done(f"t{n}", n)
        print(sum(each.get() for each in waits))
    """
    assert site.run("-c", program).stdout.split() == ["1225"]


def test_get_reads_again_when_the_history_is_gone(app, monkeypatch):
    """The result was stored in the part of the history that the watch has missed."""

    async def gone(*_):
        raise HistoryGoneError("too old")  # noqa: EM101, TRY003

    monkeypatch.setattr(Watch, "poll", gone)
    done = in_steps(nothing, lambda: app.backend.mark_as_done("t", 3))
    assert app.AsyncResult("t").get(60, on_interval=done) == 3


def test_a_large_group_is_read_once(app, url, node):
    """Its results come in 20 commits, in reverse. The rest comes from the watch."""
    ids, backend = [f"t{n}" for n in range(2000)], app.backend
    group, called = app.GroupResult("g", [*map(app.AsyncResult, ids)]), []
    group.then(lambda *_: called.append(1))

    def finish(some):
        metas = ({"status": "SUCCESS", "result": each, "task_id": each} for each in some)
        pairs = {("result", backend.get_key_for_task(m["task_id"])): backend.encode(m).encode() for m in metas}
        return lambda: database(url).set_many(pairs)

    steps = in_steps(nothing, *(finish(ids[n : n + 100]) for n in range(1900, -1, -100)))
    before = requests(node, "get", "getMany", "snapshotGet")
    assert group.get(60, on_interval=steps) == ids
    assert requests(node, "get", "getMany", "snapshotGet") - before == 2
    assert called == [1]


def test_a_group_fails_at_once_and_keeps_its_timeout(app):
    """Also for a task of a nested group, and while other tasks have not ended."""

    def group():
        return app.GroupResult("g", [app.AsyncResult("a"), app.GroupResult("h", [*map(app.AsyncResult, "bc")])])

    app.backend.mark_as_done("a", 1)
    with pytest.raises(exceptions.TimeoutError):
        group().get(0.05)
    app.backend.mark_as_failure("b", KeyError("b"))
    with pytest.raises(KeyError):
        group().get(60)
    app.backend.mark_as_done("b", 2)
    app.backend.mark_as_done("c", 3)
    assert group().get(60) == [1, [2, 3]]


def test_get_raises_the_exception_of_a_parent_without_polling(app, node):
    """Celery reads each parent once before the wait, and the unfinished ones up to the one that has failed."""
    result = app.AsyncResult("callback", parent=app.GroupResult("g", [*map(app.AsyncResult, "abc")]))
    steps = in_steps(*[nothing] * 10, lambda: app.backend.mark_as_failure("a", KeyError("a")))
    before = requests(node, "get")
    with pytest.raises(KeyError):
        result.get(60, interval=0.01, on_interval=steps)
    assert requests(node, "get") - before == 3


@pytest.mark.parametrize(
    ("expires", "ttl"),
    [(timedelta(hours=1), 3600), (90.5, 90.5), ("60", 60), (None, float("inf")), (0, float("inf")), (1e12, 316224000)],
)
def test_results_and_groups_get_a_ttl(url, expires, ttl):
    """`result_expires` in each of its forms."""
    app = application(url, result_expires=expires)
    app.backend.mark_as_done("t", 1)
    app.GroupResult("g", [app.AsyncResult("t")]).save()
    db = database(url)
    assert [db.ttl(key) for key in db.keys("result")] == pytest.approx([ttl, ttl], abs=30)


def test_a_result_expires_after_a_fraction_of_a_second(url, node):
    """Even below the shortest TTL."""
    app = application(url, result_expires=0.01)
    app.backend.mark_as_done("t", 1)
    wait_for(lambda: app.AsyncResult("t").state == states.PENDING, "expiry", node.nodes)


@pytest.mark.parametrize(("serializer", "value"), [("json", {"a": ["é"]}), ("pickle", {1, b"\xff"})])
def test_what_is_stored_comes_back(url, serializer, value):
    """With `result_extended`, a saved group, `forget`, and a pickled result."""
    app = application(url, result_serializer=serializer, accept_content=[serializer], result_extended=True)
    app.backend.mark_as_done("t", value, Context(task="jobs.add", args=[1, 2]))
    app.GroupResult("g", [app.AsyncResult("t")]).save()
    (result,) = app.GroupResult.restore("g", app=app)
    assert (result.get(60), result.name, result.args) == (value, "jobs.add", [1, 2])
    assert pickle.loads(pickle.dumps(app.backend)).url == app.backend.url
    result.forget()
    app.backend.delete_group("g")
    assert database(url).count() == 0


def test_the_options_of_redis_are_harmless_and_its_prefix_holds(url, app):
    """Two applications with different prefixes share no result."""
    options = {"global_keyprefix": "shop", "master_name": "m", "retry_policy": {"timeout": 5}}
    application(url, result_backend_transport_options=options).backend.mark_as_done("t", 1)
    assert [*database(url).keys()] == [("result", "shop_celery-task-meta-t")]
    assert app.AsyncResult("t").state == states.PENDING


def test_a_late_state_never_replaces_success(url, app):
    """The late worker has stored the state before that success itself."""
    late = application(url).backend
    late.mark_as_started("t")
    app.backend.mark_as_done("t", 1)
    late.mark_as_failure("t", exceptions.WorkerLostError())
    late.mark_as_done("t", 2)
    late.mark_as_revoked("t", request=Context(id="t", group="g", chord={"task": "jobs.total"}))
    assert app.AsyncResult("t").get(60) == 1


def test_a_result_that_is_too_large_fails_its_task(url):
    """So does an exception that is too large."""
    app = application(url, task_store_eager_result=True)

    @app.task
    def large(fails):
        if fails:
            raise ValueError("x" * 5_000_000)
        return "x" * 5_000_000

    for fails in (False, True):
        with pytest.raises(EncodeError, match="too large for kvorum"):
            app.AsyncResult(large.apply([fails]).id).get(60)


def test_a_caller_gets_an_error_in_an_outage(down):
    """Whatever the settings for retries say."""
    app = application(down, result_backend_always_retry=True)
    with pytest.raises(exceptions.BackendGetMetaError):
        app.AsyncResult("t").ready()
    with pytest.raises(exceptions.BackendStoreError):
        app.AsyncResult("t").forget()
    with pytest.raises(OperationalError):
        chord([app.signature("part")], app.signature("callback"), app=app).delay()
    with pytest.raises(exceptions.TimeoutError):
        app.AsyncResult("t").get(0.1)


LIMITED = """
@app.task(soft_time_limit=2)
def limited(name):
    return held(name)
"""


@pytest.mark.extended
def test_a_worker_and_get_wait_through_an_outage(url, cluster, make_site):
    """The leader dies and a follower freezes, beyond the URL's timeout and the soft time limit of a chord's part."""
    settings = {"result_backend_always_retry": False, "result_backend_max_retries": 0}
    site = make_site(url, LIMITED, result_backend=cluster.url + "?timeout=0.5", **settings)
    worker = site.worker("prefork", concurrency=1)
    app, leader = application(cluster.url + "?timeout=60", broker_url=url), cluster.leader()
    follower = next(each for each in cluster.nodes if each is not leader)
    result = chord([app.signature("jobs.limited", ["a"])], app.signature("jobs.mark"), app=app).delay()

    def outage():
        site.until(lambda: site.notes("begin"))
        follower.pause()
        leader.kill()
        site.release("a")
        site.until(lambda: "back end waits for kvorum" in worker.text and "Soft time limit" in worker.text)
        follower.resume()

    assert result.get(90, interval=0.05, on_interval=in_steps(nothing, nothing, outage)) == ["a"]
    assert site.notes("begin") == ["a", "['a']"]


@pytest.mark.parametrize("refusal", [QuotaExceededError, PermissionDeniedError])
def test_a_full_store_or_a_refused_login_is_an_outage(app, monkeypatch, refusal):
    """A worker waits, and a caller gets an error."""
    swap, refusals = Database.compare_and_set, [refusal("refused") for _ in range(3)]

    def refusing(*arguments, **options):
        if refusals:
            raise refusals.pop()
        return swap(*arguments, **options)

    monkeypatch.setattr(Database, "compare_and_set", refusing)
    with pytest.raises(exceptions.BackendStoreError, match="refused"):
        app.backend.mark_as_done("t", 1)
    app.backend.mark_as_done("t", 2, Context(id="t"))
    assert app.AsyncResult("t").get(60) == 2


@pytest.mark.extended
def test_a_cold_shutdown_ends_the_wait(url, down, make_site):
    """In the pool `threads`, whose tasks no signal can end."""
    site = make_site(url, result_backend=down)
    worker = site.worker("threads")
    site.task("mark", "a").delay()
    site.until(lambda: "back end waits for kvorum" in worker.text)
    worker.signal(signal.SIGQUIT)
    assert worker.wait(60) is not None
