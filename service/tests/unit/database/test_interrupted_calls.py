"""
Every call is interrupted at each of its lines, as by a signal handler that calls or raises; and by finalizers.

A trace function stands for the handler: it runs in the interrupted thread, and is given the interrupted frame.
"""

from __future__ import annotations

import contextlib
import gc
import itertools
import json
import subprocess
import sys
import threading
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial

import pytest

import kvorum
from kvorum_client._connections import line
from kvorum_client.backends.cache import Cache
from kvorum_client.database.locks import aio
from kvorum_client.database.opening.loop_thread import loop_thread
from kvorum_client.database.transactions.running import given_or_running
from tests.support.garbage import manual_collections
from tests.support.interrupting import is_new, traced

pytestmark = pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")


class AlarmError(kvorum.UnavailableError, TimeoutError):
    """Of every kind that a handler may raise, and that the client catches for reasons of its own."""


def in_thread(work):
    """The result of a function, or TimeoutError if it hangs."""
    done = Future()

    def run():
        try:
            done.set_result(work())
        except BaseException as error:  # noqa: BLE001 - raised in the test
            done.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return done.result(60)


def watch(db):
    with db.watch("fixed", initial=True) as changes:
        return next(changes).value


def transaction(db):
    def body(tr):
        tr.set("copy", tr.get(("fixed", 1)))
        tr.add("sum")
        return tr.get("copy"), tr.items("fixed")

    return db.run(body)


def lock(db):
    with db.lock("job", ttl=600) as held:
        return held.token > 0


def acquire(db):
    held = db.lock("job", ttl=600)
    taken = held.acquire()
    held.release()
    return taken


def lease(db):
    with db.lease(600) as held:
        db.set("leased", 1, lease=held)


def memory_cache(db):
    cache = Cache(db, in_memory=True)
    return cache.set("page", "tea"), cache.get("page")


CALLS = {
    "get": (lambda db: db.get(("fixed", 1)), "one"),
    "get with max_age": (lambda db: db.get(("fixed", 1), max_age=5), "one"),
    "get_many": (lambda db: db.get_many([("fixed", 1), "missing"]), ["one", None]),
    "exists": (lambda db: db.exists("missing"), False),
    "set": (lambda db: db.set("written", {"a": 1}, ttl=600), None),
    "set_many": (lambda db: db.set_many({"a": 1, "b": 2}), None),
    "set_if_absent": (lambda db: db.set_if_absent(("fixed", 1), 2), False),
    "compare_and_set": (lambda db: db.compare_and_set(("fixed", 1), "one", "one"), True),
    "increment": (lambda db: db.increment("zero", 0), 0),
    "remove": (lambda db: db.remove("missing"), False),
    "ttl": (lambda db: db.ttl("missing"), None),
    "items": (lambda db: list(db.items("fixed")), [(("fixed", 1), "one")]),
    "items from a number": (lambda db: list(db.items("fixed", begin=("fixed", 1))), [(("fixed", 1), "one")]),
    "count": (lambda db: db.count("fixed"), 1),
    "clear": (lambda db: db.clear("missing"), None),
    "transaction": (transaction, ("one", [(("fixed", 1), "one")])),
    "watch": (watch, "one"),
    "lock": (lock, True),
    "acquire": (acquire, True),
    "lease": (lease, None),
    "memory cache": (memory_cache, (True, "tea")),
}


@pytest.fixture(scope="module", params=["in the caller's thread", "finished by the loop", "on the loop"])
def db(request):
    observer = kvorum.Observer() if request.param == "on the loop" else None
    with pytest.MonkeyPatch.context() as patch, kvorum.connect("memory:?timeout=60", observer=observer) as opened:
        patch.setattr(line, "PATIENCE_S", 0 if request.param == "finished by the loop" else 30)
        opened.set_many({("fixed", 1): "one", "other": "two"})
        yield opened


@pytest.mark.extended
def test_call_inside_a_call_ends_with_its_own_answer(db):
    """So does the interrupted one, and each inner write counts once."""
    start, answers, struck = db.increment("inner"), [], {}

    def handler(frame):
        if is_new(frame, struck):
            answers.append((db.increment("inner") - start, db.get_many(["other"])))

    for call, expected in CALLS.values():
        assert in_thread(partial(traced, partial(call, db), handler, struck)) == expected
    assert len(answers) > 100
    assert answers == [(number + 1, ["two"]) for number in range(len(answers))]


def is_beyond_help(frame):
    """Python drops what is raised in a finalizer, and cannot protect the first step of a release."""
    code = frame.f_code
    is_first = code.co_name in {"__exit__", "release"} and frame.f_lineno <= code.co_firstlineno + 4
    return is_first or code.co_name in {"__del__", "_remove"}


def raise_at_new_line(call, struck):
    """Interrupt a call at the first line at which that has not happened yet; gives that line, or None."""
    alarm, places = AlarmError("time is over"), []

    def handler(frame):
        if not is_beyond_help(frame) and is_new(frame, struck):
            places.append(f"{frame.f_code.co_filename}:{frame.f_lineno}")
            raise alarm

    try:
        outcome = traced(call, handler, struck)
    except AlarmError as error:
        outcome = error.with_traceback(None)
    if places:
        assert (outcome, str(outcome)) == (alarm, "time is over"), places
        assert given_or_running(None) is None, places  # else the thread's next job would join an ended transaction
    return next(iter(places), None)


@pytest.mark.extended
def test_exception_at_any_line_is_raised_and_leaves_the_client_usable(db):
    """No lock stays taken either."""
    struck = {}
    gc.disable()  # the finalizers of other tests' garbage would swallow the exception
    try:
        for call, expected in CALLS.values():
            while place := in_thread(partial(raise_at_new_line, partial(call, db), struck)):
                try:
                    assert in_thread(partial(call, db)) == expected
                except Exception as error:
                    error.add_note(f"after an exception at {place}")
                    raise
    finally:
        gc.enable()
    assert len(struck) > 100


def test_no_transaction_stays_running_while_the_program_keeps_the_exception(db):
    """Its traceback holds all frames, so nothing may wait for the garbage collector."""
    joined, struck, kept = kvorum.transactional(lambda tr: tr.set("copy", 1)), {}, []

    def handler(frame):
        is_near = frame.f_code.co_filename.endswith(("contextlib.py", "transactions/running.py"))
        if is_near and is_new(frame, struck):
            kept.append(AlarmError("time is over"))
            raise kept[-1]

    def is_interrupted():
        before = len(kept)
        with contextlib.suppress(AlarmError):
            traced(partial(db.run, joined), handler, struck)
        assert given_or_running(None) is None
        return len(kept) > before

    with manual_collections():
        while in_thread(is_interrupted):
            pass
    assert len(kept) > 3


@pytest.mark.parametrize("alarm", [json.JSONDecodeError("bad", "", 0), UnicodeDecodeError("utf-8", b"", 0, 1, "bad")])
def test_exception_of_a_parser_in_a_handler_does_not_turn_text_into_a_counter(db, alarm):
    """Eight bytes are a counter if they are no JSON, and a handler that reads a file may fail in the same way."""
    db.set("eight bytes", "abcdef")

    def handler(frame):
        if frame.f_code is json.loads.__code__:
            raise alarm

    with pytest.raises(ValueError, match="bad") as raised:
        traced(partial(db.get, "eight bytes"), handler)
    assert raised.value is alarm


@dataclass
class Person:
    id: int
    age: int


class ParserError(ValueError, TypeError, IndexError):
    """Of the kinds that a call may drop or replace."""


def test_exception_of_a_parser_at_any_line_of_a_table_changes_no_value():
    """A call that returns has its right result, and each record keeps its one index entry."""
    people, struck, raised, ages = kvorum.Table("person", Person, key="id"), {}, [], itertools.count(1)
    by_age = people.index("age")

    def handler(frame):
        is_near = "kvorum_client/tables" in frame.f_code.co_filename
        if len(raised) == before and is_near and is_new(frame, struck):
            raised.append(f"{frame.f_code.co_filename}:{frame.f_lineno}")
            raise ParserError

    def put_and_find(person):
        people.put(db, person)
        assert list(by_age.items(db, person.age)) == [person], raised[-1:]

    with kvorum.connect("memory:") as db, manual_collections():
        people.prepare(db)
        put_and_find(Person(1, 0))
        keys, before = db.count(), -1
        while len(raised) > before:
            before = len(raised)
            with contextlib.suppress(ValueError, kvorum.KvorumError):
                traced(partial(put_and_find, Person(1, next(ages))), handler, struck)
            assert db.count() == keys, raised[-1]
    assert len(raised) > 100


def test_exception_ends_the_wait_for_a_lock_instead_of_passing_for_its_timeout(db):
    """`acquire` must not take a handler's TimeoutError for its own, and return False."""
    alarm = TimeoutError()

    def handler(frame):
        if frame.f_code.co_name == "wait_long" and frame.f_back.f_back.f_code.co_name == "on_loop":
            turn = frame.f_back.f_back.f_back.f_locals["self"]._take.__self__
            while turn._obstacle != turn._kind.taken:
                db.ping()
            raise alarm

    with db.lock("held"), pytest.raises(TimeoutError) as raised:
        in_thread(lambda: traced(db.lock("held").acquire, handler))
    assert raised.value is alarm


@pytest.mark.slow
def test_handler_may_close_the_database_at_any_line(tmp_path):
    """As on SIGTERM. The interrupted call ends with its answer, or says that it has none."""
    url, struck = f"file:{tmp_path}", {}

    def close_at_new_line():
        before = len(struck)

        def handler(frame):
            if len(struck) == before and "kvorum_client" in frame.f_code.co_filename and is_new(frame, struck):
                db.close()

        with kvorum.connect(url) as db:
            db.ping()
            with contextlib.suppress(kvorum.ClientClosedError, kvorum.OutcomeUnknownError):
                assert traced(lambda: db.increment("zero", 0), handler, struck) == 0
        return len(struck) > before

    with kvorum.connect(url):
        while in_thread(close_at_new_line):
            pass
    assert len(struck) > 50


@pytest.mark.slow
def test_connect_inside_connect(tmp_path):
    """Both open the same directory."""
    url, counts, struck = f"file:{tmp_path}", [], {}

    def handler(frame):
        if "kvorum_client" in frame.f_code.co_filename and is_new(frame, struck):
            with kvorum.connect(url) as inner:
                counts.append(inner.increment("n"))

    with kvorum.connect(url):
        in_thread(lambda: traced(lambda: kvorum.connect(url), handler)).close()
    assert counts
    assert counts == list(range(1, len(counts) + 1))


def collected_on(loop, finalize):
    """What a finalizer returns or raises that the garbage collector runs in the thread of an event loop."""
    done = Future()

    class Garbage:
        def __del__(self):
            try:
                done.set_result(finalize())
            except Exception as error:  # noqa: BLE001 - raised in the test
                done.set_exception(error)

    def collect():
        garbage = Garbage()
        garbage.cycle = garbage
        del garbage
        gc.collect(0)

    with manual_collections():
        loop.call_soon_threadsafe(collect)
        return done.result(60)


def test_finalizer_in_the_thread_of_the_client_makes_its_calls(db, monkeypatch):
    """They go through another loop."""
    monkeypatch.setattr(aio, "ASK_S", 60)  # after that, a lock would go on in the client's thread
    for name in sorted(CALLS.keys() - {"get with max_age", "watch", "lease"}):
        call, expected = CALLS[name]
        assert collected_on(loop_thread().loop, partial(call, db)) == expected


def test_finalizer_in_the_thread_of_the_client_is_refused_what_needs_that_thread(db):
    """At once, instead of waiting for ever."""
    with pytest.raises(RuntimeError, match="in a finalizer"):
        collected_on(loop_thread().loop, lambda: watch(db))


def test_finalizer_in_the_thread_of_the_node_does_not_wait_for_it():
    """Its write and its `close` go on in the background."""
    with kvorum.connect("memory:?timeout=600") as db, db.watch("left") as changes:
        node = db.db.client._node
        with pytest.raises(RuntimeError, match="cannot answer"):
            collected_on(node._loop, db.count)
        with pytest.raises(kvorum.OutcomeUnknownError, match="in the background"):
            collected_on(node._loop, lambda: db.set("left", 1))
        assert next(changes).value == 1
        collected_on(node._loop, db.close)
        node._ended.result(60)


def test_thread_of_a_program_may_be_named_like_that_of_the_node():
    """Its calls do not pass for those of a finalizer."""
    with kvorum.connect("memory:") as db:
        counts = []
        thread = threading.Thread(target=lambda: counts.append(db.increment("n")), name="kvorum")
        thread.start()
        thread.join()
        assert counts == [1]


AT_THE_END = """
import os, sys, kvorum

class Owner:
    def __init__(self):
        self.db = kvorum.connect("memory:")
        self.calls = [self.db.count, self.db.lock("job").acquire, self.db.close]
        self.write = os.write

    def __del__(self):
        for call in self.calls:
            try:
                self.write(1, b"%r " % call())
            except RuntimeError:
                self.write(1, b"refused ")

owner = Owner()
if os.fork():
    sys.exit(os.wait()[1])
"""


@pytest.mark.extended
def test_finalizer_of_a_global_does_not_keep_the_program_from_ending():
    """Python has stopped the client's thread by then; a forked child has never had one."""
    ended = subprocess.run([sys.executable, "-c", AT_THE_END], capture_output=True, timeout=60, check=True)
    assert ended.stdout.split() == [b"refused", b"refused", b"None"] * 2
