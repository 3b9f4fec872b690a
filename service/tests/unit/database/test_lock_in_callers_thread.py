"""A blocking caller takes and releases a free lock in its own thread; on ``memory:``."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import ctypes
import functools
from types import SimpleNamespace

import pytest

import kvorum
from kvorum_client.database.locks import renewal
from kvorum_client.database.locks.joining import Joining
from kvorum_client.database.opening.loop_thread import LoopThread, loop_thread
from kvorum_client.observer import Observer
from tests.support.limits import _patient_client  # noqa: F401 - a fixture
from tests.support.waiting import until


@pytest.fixture
def db():
    with kvorum.connect("memory:") as opened:
        opened.ping()
        yield opened


def test_free_lock_begins_no_coroutine_of_its_own_on_the_loop(db, monkeypatch):
    """One that is held does, and leaves the queue when its time is over."""
    handed, call = [], LoopThread.call
    monkeypatch.setattr(LoopThread, "call", lambda self, work: handed.append(work.__qualname__) or call(self, work))
    with db.lock("job") as lock:
        assert not [name for name in handed if not name.startswith("DirectCaller")]
        assert not db.lock("job").acquire(timeout=0.01)
        assert "Holding._begin_on_loop" in handed
        assert db.lock("job").holder().token == lock.token
    assert not db.lock("job").locked()


def test_interrupt_before_the_lease_is_known_leaves_no_place(db, monkeypatch):
    """The request is sent again, to find out which lease to revoke."""
    close = Joining._close

    def interrupted(_):
        monkeypatch.setattr(Joining, "_close", close)
        raise KeyboardInterrupt

    monkeypatch.setattr(Joining, "_close", interrupted)
    with pytest.raises(KeyboardInterrupt):
        db.lock("job", ttl=600).acquire()
    with db.lock("job", timeout=30):
        pass


def test_long_call_into_c_is_named_as_the_cause_of_a_lost_lock(db, caplog):
    """The call keeps the interpreter lock, so that no renewal can be sent."""
    with pytest.raises(kvorum.LeaseLostError, match="one long call into C"), db.lock("job", ttl=1):
        hold_interpreter(db)
    assert "one long call into C" in caplog.text


async def test_stall_during_a_renewal_is_named_too(caplog):
    """The renewal has been sent, so it is not late. Its end is."""

    async def renew_lease(*_, **__):
        ctypes.PyDLL(None).usleep(150_000)

    lease = renewal.KeptLease(SimpleNamespace(renew_lease=renew_lease), 1, 0.1, asyncio.get_running_loop().time())
    await lease.renew()
    assert "one long call into C" in caplog.text


async def test_slow_cluster_is_not_taken_for_a_stall_after_a_stop(caplog):
    """The program's own renewal ends long after the next one was due, which the stop has cancelled."""

    async def renew_lease(*_, **__):
        lease._plan_renewal()
        lease.stop()
        loop.time = lambda: sent + 1000

    loop = asyncio.get_running_loop()
    lease = renewal.KeptLease(SimpleNamespace(renew_lease=renew_lease), 1, 600, sent := loop.time())
    try:
        await lease.renew()
    finally:
        del loop.time
    assert "could not renew" not in caplog.text


def hold_interpreter(db):
    ctypes.PyDLL(None).usleep(1_500_000)
    with db.lock("job", timeout=60):  # until the cluster has noticed
        pass


def test_free_locks_wake_the_loop_once_for_all(db, monkeypatch):
    """No look for leases without a timer comes between them here."""
    monkeypatch.setattr(renewal, "PAUSE_S", 600)
    monkeypatch.setattr(renewal, "_new_leases_of", functools.cache(renewal._NewLeases))
    thread, woken = loop_thread(), []
    wake = thread.loop.call_soon_threadsafe
    with db.lock("job", ttl=600):
        thread.call(asyncio.sleep(0))
    monkeypatch.setattr(thread.loop, "call_soon_threadsafe", lambda *work: woken.append(repr(work)) or wake(*work))
    for _ in range(5):
        with db.lock("job", ttl=600):
            pass
    assert not [work for work in woken if "Lease" in work]


def test_locks_that_are_held_are_renewed_until_their_release(db):
    """Those of one look of the loop, and one that comes after it."""
    for names in (["a", "b"], ["c"]):
        with contextlib.ExitStack() as held:
            leases = [held.enter_context(db.lock(name, ttl=30)).lock._lease for name in names]
            until(lambda leases=leases: all(lease._timer for lease in leases), "each lease has a timer")
            assert [lease._timer.when() for lease in leases] == [lease._due for lease in leases]
        until(lambda leases=leases: all(lease._timer.cancelled() for lease in leases), "the timers are cancelled")


def test_renewal_is_observed_in_the_context_of_its_holder(monkeypatch):
    """One look of the loop sets the timers of both locks. A tracer finds the parent of a span in that context."""
    request, renewed, leases = contextvars.ContextVar("request"), set(), renewal._NewLeases(loop_thread().loop)

    class Tracer(Observer):
        def call_begun(self, method, family):
            if method == "renewLease":
                renewed.add(request.get(None))

    leases._will_look = True
    monkeypatch.setattr(renewal, "_new_leases_of", lambda _: leases)
    monkeypatch.setattr(renewal.KeptLease, "_plan_renewal", lambda lease: lease._loop.time() + renewal.PAUSE_S)
    with kvorum.connect("memory:", observer=Tracer()) as db, contextlib.ExitStack() as held:
        db.ping()
        for name in ("a", "b"):
            request.set(name)
            held.enter_context(db.lock(name, ttl=600))
        loop_thread().loop.call_soon_threadsafe(leases._look, context=contextvars.Context())
        until(lambda: renewed >= {"a", "b"} or None in renewed, "both locks are renewed")
    assert renewed == {"a", "b"}
