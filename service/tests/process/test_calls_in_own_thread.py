"""A blocking call uses a socket in its caller's thread; the loop's thread finishes whatever goes wrong there."""

from __future__ import annotations

import contextlib
import itertools
import os
import random
import signal
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import kvorum
from kvorum_client._connections import line
from kvorum_client._monitor.leader import LeaderTracker
from kvorum_client.database.opening.loop_thread import loop_thread
from tests.support.certificates import Authority
from tests.support.harness import Cluster, shared


class Link:
    """A TCP proxy in front of a node; ``spoil`` is asked what becomes of each piece of a reply."""

    def __init__(self, port):
        self._port = port
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.endpoint = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self.spoil = lambda: None
        self.clients, self._nodes, self._threads = [], [], []
        self._start(self._accept)

    def _start(self, function, *arguments):
        self._threads.append(threading.Thread(target=function, args=arguments))
        self._threads[-1].start()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                self.clients.append(client := self._listener.accept()[0])
                client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self._nodes.append(node := socket.create_connection(("127.0.0.1", self._port)))
                self._start(self._copy, client, node, lambda: None)
                self._start(self._copy, node, client, lambda: self.spoil())  # noqa: PLW0108 - it changes

    def _copy(self, source, target, spoil):
        with contextlib.suppress(OSError):
            while (data := source.recv(1 << 16)) and (fault := spoil()) != "lose":
                if fault in {"cut", "halt"}:
                    target.sendall(data[: len(data) // 2])
                    data = data[len(data) // 2 :]
                if fault == "cut":
                    break
                if fault in {"late", "halt"}:
                    time.sleep(line.PATIENCE_S * 1.5)
                if fault != "swallow":
                    target.sendall(data)
        self.hang_up(source, target)

    @staticmethod
    def hang_up(*sockets):
        for each in sockets:
            with contextlib.suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)

    def close(self):
        self.hang_up(self._listener)
        self._threads[0].join()
        self.hang_up(*self.clients, *self._nodes)
        for thread in self._threads:
            thread.join()
        for each in (self._listener, *self.clients, *self._nodes):
            each.close()


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("tls"))


@pytest.fixture(scope="module")
def node(authority, tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("node"), 1, authority.settings("localhost", "127.0.0.1"))
    with shared(cluster.alone()):
        yield cluster.nodes[0]


@pytest.fixture(params=["kvorum", "kvorums"])
def served(request, node, authority, tmp_path, monkeypatch):
    """A link that is the only way to the node, and the URL of an empty subspace behind that link."""
    monkeypatch.setattr(LeaderTracker, "take_spares", lambda *_: None)
    monkeypatch.setattr("kvorum_client._nodes.address.REDIALS_MAX", 0)  # a busy machine must not add connections
    with contextlib.closing(Link(node.port)) as link:
        options = f"?ca_file={authority.file}" if request.param == "kvorums" else ""
        yield link, f"{request.param}://{link.endpoint}/{tmp_path.name}{options}"


@pytest.fixture
def handed_over(monkeypatch):
    """Names of the coroutines that were given to the loop's thread; no reply is late, and no line is recalled."""
    monkeypatch.setattr(line, "PATIENCE_S", 5.0)
    monkeypatch.setattr(line, "LEND_S", 600.0)
    thread, names = loop_thread(), []
    call = thread.call
    monkeypatch.setattr(thread, "call", lambda work: names.append(work.__name__) or call(work))
    return names


def move(tr):
    tr.set("from", tr.get("from", 0) - 1)
    tr.set("to", tr.get("to", 0) + 1)


def test_plain_calls_need_no_other_thread(served, handed_over):
    """But for the first one, and those with which the client renews what it knows of the cluster."""
    link, url = served
    with kvorum.connect(url) as db:
        for number in range(50):
            db.set(("k", number), "x" * 5000, ttl=100)
            assert db.get(("k", number)) == "x" * 5000
            assert db.increment("n") == number + 1
            db.run(move)
            assert [key for key, _ in db.items("k")] == list(db.keys("k")) == [("k", n) for n in range(number + 1)]
        assert db.get("to") == 50
        assert len(handed_over) < 30
        assert len(link.clients) <= 2


def test_writes_count_once_whatever_becomes_of_their_replies(served):
    """Replies are lost, cut, late, or stop halfway; the loop goes on with the same identity."""
    link, url = served
    faults = itertools.cycle([None] * 7 + ["lose"] + [None] * 8 + ["cut", None, None, "late", None, None, "halt"])
    with kvorum.connect(url) as db:
        db.ping()
        link.spoil = lambda: next(faults)
        assert [db.increment("n") for _ in range(40)] == list(range(1, 41))
        assert len(link.clients) > 2


def test_refusals_and_large_requests_keep_the_connection(served):
    """Both are left to the loop."""
    link, url = served
    with kvorum.connect(url) as db:
        db.set("text", "x")
        for number in range(5):
            with pytest.raises(kvorum.NotACounterError):
                db.increment("text")
            db.set("large", str(number) * 300_000)
            assert db.get("large") == str(number) * 300_000
        with pytest.raises(kvorum.TooLargeError):
            db.set_many(dict.fromkeys(range(6), "x" * 3000000))
        assert db.get("text") == "x"
        assert len(link.clients) <= 2


def test_write_after_a_hang_up_is_known_not_to_be_done(served, monkeypatch):
    """Nobody listens on an idle line, so it is looked at before a request is sent."""
    link, url = served
    monkeypatch.setattr(line, "LEND_S", 600.0)
    with kvorum.connect(url) as db:
        for _ in range(5):
            db.set("k", 1)
        link.close()
        (pool,) = db.db.client.caller.nodes.pools.values()
        while not all(each.lent or each.retired for each in [*pool._connections]):
            time.sleep(0.01)  # the loop notices the end of those that it has
        with pytest.raises(kvorum.UnavailableError):
            db.run(lambda tr: tr.set("k", 2), timeout=0.3)


@pytest.mark.usefixtures("handed_over")
def test_close_ends_the_wait_of_another_thread(served, monkeypatch):
    """That thread has a descriptor of its own."""
    link, url = served
    monkeypatch.setattr(line, "PATIENCE_S", 100.0)
    waits = threading.Event()
    with kvorum.connect(url + ("&" if "?" in url else "?") + "timeout=200") as db, ThreadPoolExecutor() as threads:
        for _ in range(5):
            db.set("k", 1)
        link.spoil = lambda: waits.set() or "swallow"
        writing = threads.submit(db.set, "k", 2)
        assert waits.wait(60)
        db.close()
        assert isinstance(writing.exception(60), kvorum.OutcomeUnknownError)


@pytest.mark.extended(after=1)
def test_many_threads_share_a_bounded_number_of_connections(served):
    """Each gets its own answers, also inside one transaction."""
    link, url = served
    with kvorum.connect(url) as db, ThreadPoolExecutor(24) as threads:

        def count(name):
            return [db.increment(name) for _ in range(30)]

        assert list(threads.map(count, range(24))) == [list(range(1, 31))] * 24
        assert db.run(lambda tr: list(threads.map(tr.get, range(24)))) == [30] * 24
        list(threads.map(lambda _: db.run(move), range(48)))
        assert db.get_many(["from", "to"]) == [-48, 48]
        assert len(link.clients) <= 8


class Alarm(Exception):  # noqa: N818 - as programs write them
    pass


def test_program_goes_on_after_exceptions_from_a_signal_handler(served):
    """Wherever they strike, no later call gets the reply to an earlier one, and none of them is swallowed."""
    _, url = served
    dice, armed, raised, caught = random.Random(1), [], [], 0

    def strike(*_):
        if armed and armed.pop():
            raised.append(1)
            raise Alarm

    before = signal.signal(signal.SIGUSR1, strike)
    try:
        with kvorum.connect(url) as db:
            db.set_many({number: number for number in range(30)})
            for number in range(30):
                timer = threading.Timer(dice.uniform(0.0005, 0.003), os.kill, (os.getpid(), signal.SIGUSR1))
                timer.start()
                try:
                    armed.append(True)
                    for other in range(30):
                        assert db.get(other) == other
                    armed.clear()
                except Alarm:
                    caught += 1
                timer.join()
                assert db.get(number) == number
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert caught == len(raised) > 0


def test_embedded_get_needs_no_other_thread(tmp_path):
    """It shows each write at once, of small and large values, and still ends with the database."""
    with kvorum.connect(f"file:{tmp_path}") as db:
        for value in (1, "x" * 100_000, 2):
            db.set("k", value)
            assert db.get("k", "missing") == value
        db.delete("k")
        sent = db.db.client.caller.nodes.heard_at
        asked = 0
        for _ in range(200):
            assert db.get("k", "missing") == "missing"
            asked += sent != (sent := db.db.client.caller.nodes.heard_at)
        assert asked < 100
        with pytest.raises(kvorum.InvalidRequestError):
            db.get("k" * 20_000)
    with pytest.raises(kvorum.ClientClosedError):
        db.get("k")
