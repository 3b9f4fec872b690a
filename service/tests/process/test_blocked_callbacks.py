"""The program's code blocks for longer than a lease: in a worker, in a queue's worker, and beside a lock."""

from __future__ import annotations

import contextlib
import http.client
import os
import signal
import threading
import time

import pytest

import kvorum
from kvorum.testing import find_free_ports
from kvorum_client.database.values.codecs import JsonCodec
from tests.process import shops
from tests.process.shops import WAIT_S, until
from tests.support.fork_server import KVORUM, kvorum_with, spawn

url, shop = shops.url, shops.shop

LEASE_S = 3
GATES = """
    import contextlib, json, sys, types
    PARENT = os.getpid()
    def gate(name):
        '''In the parent, block while the file NAME.shut exists.'''
        while os.getpid() == PARENT and os.path.exists(f"{name}.shut"):
            pathlib.Path(f"{name}.blocked").touch()
            time.sleep(0.1)
    class Observer(kvorum.Observer):
        def call_begun(self, method, family): gate("observer")
"""
CALLBACKS = """
    import warnings
    from kvorum_client.database.values.codecs import JsonCodec
    class Codec(JsonCodec):
        def encode(self, value): return gate("codec") or warnings.warn("odd") or super().encode(value)
    class Handler(logging.Handler):
        def emit(self, record): gate("handler") or self.format(record)
    class Formatter(logging.Formatter):
        def format(self, record): return gate("formatter") or ""
    (handler := Handler()).setFormatter(Formatter())
    logging.basicConfig(handlers=[handler])
    logging.getLogger("kvorum").addFilter(lambda record: gate("filter") or True)
    warnings.simplefilter("always")
    warnings.showwarning = lambda *_: gate("warning")
    sys.modules["sentry_sdk"] = types.SimpleNamespace(capture_exception=lambda _: gate("tracker"))
    app = kvorum.Tasks(kvorum.connect(codec=Codec(), observer=Observer()))
    app.carry(lambda: gate("hook") or {}, contextlib.nullcontext)
    @app.task(name="long", attempts=1)
    def long():
        pathlib.Path("begun").touch()
        while not os.path.exists("go"): time.sleep(0.1)
    @app.task(name="crash", attempts=1)
    def crash(): os._exit(1)
    @app.task(name="tick", queue=os.environ["QUEUE"])
    def tick(): pass
    app.schedule(os.environ["QUEUE"], tick, every=1)
"""
TASKS = """
    @app.task(name="quick")
    def quick(): return 1
    @app.task(name="bad", attempts=1)
    def bad(): raise KeyError
    @app.task(name="crash", attempts=1)
    def crash(): os._exit(1)
"""
OF_THE_LOG, OF_THE_LOOP = ("tracker", "filter", "handler", "formatter"), ("hook", "codec", "warning", "observer")


@pytest.mark.extended
@pytest.mark.fresh_interpreter
def test_worker_keeps_its_lease_and_its_probes_while_each_callback_blocks(shop):
    """The log's callbacks have one thread, and the others the loop. So one of each kind can block at a time."""
    (port,), app = find_free_ports(1), kvorum.Tasks(shop.db)
    shop.write(GATES, CALLBACKS)
    shop.start("--lease", str(LEASE_S), "-c", "3", "--health", f"127.0.0.1:{port}", "--start-method", "fork")
    job = shop.enqueue("long")
    until((shop.folder / "begun").exists)

    for names in zip(OF_THE_LOG, OF_THE_LOOP, strict=True):
        for name in names:
            (shop.folder / f"{name}.shut").touch()
            if name in OF_THE_LOG:
                shop.dead("crash")  # although the log is stalled
            until((shop.folder / f"{name}.blocked").exists)
        time.sleep(LEASE_S + 0.5)
        assert [each for each in app.workers() if each.queues == [shop.folder.name]], names
        for path in ("/livez", "/readyz"):
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=WAIT_S)) as probe:
                probe.request("GET", path)
                assert probe.getresponse().status == 200
        for name in names:
            (shop.folder / f"{name}.shut").unlink()

    (shop.folder / "go").touch()
    job.result(WAIT_S)
    assert job.info().starts == 1


def test_worker_whose_output_nobody_reads_ends_jobs_and_exits(shop):
    """Also those that fail, whose lines the child writes."""
    shop.write(TASKS, "from kvorum_client._base import log_thread; log_thread.FLUSH_S = 0.2\n")
    out, into = os.pipe()
    os.set_blocking(into, False)
    with contextlib.suppress(BlockingIOError):
        while True:
            os.write(into, b"\n" * 4096)
    os.set_blocking(into, True)
    command = kvorum_with("kvorum_client.tasks._logging.ending", EXIT_S=0.2)
    command += ["worker", "shop:app", "-q", shop.folder.name, "--lease", "2m", "--start-method", "fork"]
    with os.fdopen(out), os.fdopen(into, "w") as pipe:
        shop.workers.append(spawn(command, env=shop.environment, cwd=shop.folder, stdout=pipe, stderr=pipe))
        (shop.folder / "output").touch()

        assert shop.call("quick") == 1
        assert "exited with code 1" in shop.dead("crash").error
        assert "KeyError" in shop.dead("bad").error
        shop.stop()


def test_worker_whose_handler_hangs_runs_its_exit_handlers_and_says_why_it_ends(shop):
    """Its stderr still works."""
    hanging = """
        from kvorum_client._base import log_thread; log_thread.FLUSH_S = 0.2
        class Handler(logging.Handler):
            def emit(self, record): time.sleep(600)
        logging.basicConfig(handlers=[Handler()])
        atexit.register(lambda parent=os.getpid(): os.getpid() == parent and print("cleaned up", flush=True))
    """
    shop.write(TASKS, hanging)
    shop.start("--start-method", "fork")
    shop.call("quick")
    shop.stop()

    assert "lines are lost; the worker ends because of SIGTERM" in shop.read()
    assert "cleaned up" in shop.read()


def test_parent_that_stays_blocked_ends_and_says_where(shop):
    """Else its lease would keep its jobs from other workers for ever."""
    shop.write(GATES, "app = kvorum.Tasks(kvorum.connect(observer=Observer()))\n")
    (shop.folder / "observer.shut").touch()
    worker = shop.start(command=kvorum_with("kvorum_client.tasks.worker", _HUNG_S=1))

    assert worker.wait(WAIT_S) == 1
    assert "the worker ends because of code that has blocked its parent for 1 s" in shop.read()


@pytest.mark.parametrize(
    ("name", "level", "code"), [("SIGTERM", "warning", 0), ("SIGINT", "error", 0), ("SIGHUP", "error", -signal.SIGHUP)]
)
def test_worker_names_its_signal_at_any_level(shop, name, level, code):
    """The exit code is that of the signal."""
    shop.write(TASKS, "import signal; signal.signal(signal.SIGHUP, signal.SIG_DFL)  # nohup ignores it\n")
    worker = shop.start("--log-level", level)
    shop.call("quick")
    worker.send_signal(signal.Signals[name])

    assert worker.wait(WAIT_S) == code
    assert shop.read().count(f"the worker ends because of {name}") == 1


@pytest.mark.parametrize(
    ("code", "reason"),
    [
        ("os.kill(os.getpid(), 15); time.sleep(60)", "SIGTERM"),
        ("raise SystemExit", "SystemExit()"),
        ("class Bad(kvorum.Observer):\n def call_begun(*_): raise BrokenPipeError", "BrokenPipeError()"),
    ],
)
def test_worker_names_an_end_that_python_keeps_quiet_about(shop, code, reason):
    """In the import, and in a callback that prints to a closed pipe."""
    shop.write(f"{code}\napp = kvorum.Tasks(kvorum.connect(observer=Bad()))\n")
    shop.start("--log-level", "error", command=KVORUM).wait(WAIT_S)

    assert f"the worker ends because of {reason}" in shop.read()


def test_blocking_program_keeps_all_it_holds_while_its_codec_blocks_the_loop(url):
    """An election's observer decodes on the loop. The lock is so new that the loop has not heard of it."""
    blocked, go = threading.Event(), threading.Event()

    class Codec(JsonCodec):
        def decode(self, value):
            blocked.set()
            go.wait(WAIT_S)
            return super().decode(value)

    with kvorum.connect(url[0], codec=Codec()) as db, contextlib.ExitStack() as held:
        election, queue = kvorum.Election(db, "held", ttl=LEASE_S), kvorum.Queue(db, "held", ttl=LEASE_S)
        held.enter_context(election.leading("me"))
        queue.put(1)
        job = held.enter_context(queue).take()
        lease = held.enter_context(db.lease(LEASE_S))
        permit = held.enter_context(kvorum.Semaphore(db, "held", 2, ttl=LEASE_S).permit())
        lock = held.enter_context(db.lock("held", ttl=LEASE_S))
        held.callback(go.set)
        threading.Thread(target=next, args=[election.observe()]).start()
        assert blocked.wait(WAIT_S)
        time.sleep(LEASE_S + 0.5)

        assert (election.is_leader, lease.lost, permit.lost, lock.lost) == (True, False, False, False)
        go.set()
        db.run(lock.confirm)
        queue.finish(job)
