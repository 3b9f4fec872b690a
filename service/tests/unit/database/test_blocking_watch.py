"""A blocking watch takes a reply's events as a batch, and is still exact for each of them."""

from __future__ import annotations

import contextlib
import gc
import math
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest

import kvorum

pytestmark = pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")


@pytest.fixture
def db():
    with kvorum.connect("memory:?timeout=60") as opened:
        yield opened


def write(db, numbers):
    db.set_many({("k", number): number for number in numbers})


@pytest.mark.parametrize("initial", [False, True])
def test_batch_takes_one_hand_over_to_the_loop(db, monkeypatch, initial):
    """The present values come in pages, of which the first is read at the start."""
    before = db.watch("k")
    write(db, range(500))
    changes = db.watch("k", initial=True) if initial else before
    call, calls = db._thread.call, []
    monkeypatch.setattr(db._thread, "call", lambda work: (calls.append(work), call(work))[1])

    assert [next(changes).value for _ in range(500)] == list(range(500))
    assert len(calls) == 1


def test_version_and_decoding_errors_belong_to_single_events(db):
    """Three commits arrive in one reply."""
    changes, raw = db.watch("k"), db.with_codec("bytes")
    start = changes.version
    write(db, [0, 1])
    raw.set(("k", 2), b"{")
    write(db, [3])

    assert (next(changes).value, changes.version) == (0, start)
    assert next(changes).value == 1
    with pytest.raises(ValueError, match="not JSON"):
        next(db.watch("k", from_version=changes.version))
    with pytest.raises(ValueError, match="not JSON"):
        next(changes)
    assert next(db.watch("k", from_version=changes.version)).value == 3
    assert next(changes).value == 3


@pytest.mark.parametrize("alarm", [ValueError(), KeyboardInterrupt()])
def test_interrupt_at_any_line_loses_and_repeats_nothing(db, alarm, request):
    """The version stays, too. A trace function stands for the signal handler."""
    changes, struck, seen = db.watch("k"), set(), []
    write(db, range(3))
    gc.disable()  # the handler would also strike the finalizers of other tests' garbage
    request.addfinalizer(gc.enable)

    def handler(frame, event, _):
        place = frame.f_code.co_filename, frame.f_lineno
        if event == "line" and "kvorum_client" in place[0] and place not in struck:
            struck.add(place)
            raise alarm
        return None if frame.f_code.co_name == "__del__" else handler

    start, tracer = changes.version, sys.gettrace()
    while len(seen) < 3:
        assert changes.version == start
        with contextlib.suppress(type(alarm)):
            sys.settrace(handler)
            seen.append(changes.next(60).value)
        sys.settrace(tracer)
    assert seen == [0, 1, 2]
    assert len(struck) > 20


@pytest.mark.slow
def test_threads_that_share_a_watch_get_each_change_once(db):
    """`close` ends all of them."""
    changes = db.watch("k")

    def follow():
        seen = []
        for change in changes:
            seen.append(change.value)
            if change.value == 1999:
                changes.close()
        return seen

    with ThreadPoolExecutor(4) as threads:
        parts = [threads.submit(follow) for _ in range(4)]
        for first in range(0, 2000, 100):
            write(db, range(first, first + 100))
        assert sorted(value for part in parts for value in part.result(60)) == list(range(2000))


def test_timeout_leaves_the_watch_usable_and_differs_from_its_end(db):
    """A bad timeout is refused also when a change is at hand."""
    changes = db.watch("k")
    for timeout in (0, -1, 0.01, timedelta(milliseconds=10)):
        with pytest.raises(TimeoutError, match="no change"):
            changes.next(timeout)
    write(db, range(2))
    assert changes.next(math.inf).value == 0
    with pytest.raises(TypeError, match="timeout must be a number"):
        changes.next("1")
    with pytest.raises(kvorum.InvalidRequestError, match="timeout is nan"):
        changes.next(math.nan)
    assert changes.next(0).value == 1
    changes.close()
    with pytest.raises(StopIteration):
        changes.next(60)


def test_changes_that_have_arrived_stay_with_their_process(db, monkeypatch):
    """A forked child would repeat them."""
    changes = db.watch("k")
    write(db, range(2))
    next(changes)
    with monkeypatch.context() as patch:
        patch.setattr(changes._thread, "process", os.getppid())
        with pytest.raises(RuntimeError, match="another process"):
            next(changes)
    assert next(changes).value == 1
