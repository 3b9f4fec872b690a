"""What a program has in its own thread, where calls are made too: watches, an event loop, signals; on ``memory:``."""

from __future__ import annotations

import asyncio
import gc
import signal
import threading
import weakref

import pytest

import kvorum
from kvorum_client._api import reads
from kvorum_client._base.inline import on_loop
from kvorum_client._calls.direct import DirectCaller


def test_embedded_get_waits_for_the_start_of_a_watch():
    """Else a write between the two would be neither in the value nor in the watch."""

    async def main():
        async with kvorum.connect_async("memory:") as db:
            for _ in range(20):
                await db.set("colour", "red")
                changes = db.watch("colour")
                await db.get("colour")
                assert not db.client.caller._starts.pending
                changes.close()

    asyncio.run(main())


@pytest.mark.parametrize("method", ["items", "keys"])
def test_iteration_outlasts_the_event_loop_in_which_it_began(method, monkeypatch):
    """The end of `asyncio.run` closes the asynchronous generators that it knows."""
    monkeypatch.setattr(reads, "PAGE_PAIRS", 2)
    with kvorum.connect("memory:") as db:
        db.set_many({(number, "x" * 9000): 1 for number in range(40)})

        async def begun():
            found = getattr(db, method)()
            next(found)
            return found

        assert len(list(asyncio.run(begun()))) == 39


def test_embedded_get_passes_on_what_a_signal_handler_raises(monkeypatch):
    """Also a bare Exception, which the engine raises too."""

    def handler(*_):
        raise Exception("time is over")  # noqa: EM101, TRY002, TRY003

    with kvorum.connect("memory:") as db:
        db.set("colour", "red")
        node = db.db.client._node._node
        monkeypatch.setattr(type(node.consensus.timekeeper), "is_still_current", lambda _: True)

        def interrupted(*_):
            del node.executor.get
            signal.raise_signal(signal.SIGUSR1)

        node.executor.get = interrupted
        before = signal.signal(signal.SIGUSR1, handler)
        try:
            with pytest.raises(Exception, match="time is over"):
                db.get("colour")
        finally:
            signal.signal(signal.SIGUSR1, before)


def test_commit_waits_for_the_confirm_of_another_thread(monkeypatch):
    """As it does for any read that is under way."""
    asking, call = threading.Event(), DirectCaller.call

    async def slowly(*arguments, **options):
        if not asking.is_set():
            asking.set()
            await on_loop(asyncio.sleep(0.1))
        return await call(*arguments, **options)

    def body(tr):
        tr.set("colour", "red")
        monkeypatch.setattr(DirectCaller, "call", slowly)
        thread = threading.Thread(target=lock.confirm, args=(tr,))
        thread.start()
        assert asking.wait(30)
        return thread

    with kvorum.connect("memory:") as db, db.lock("job", ttl=600) as lock:
        db.run(body).join()
        assert db.get("colour") == "red"


def test_finished_transaction_is_freed_without_the_garbage_collector():
    """It holds every value that it wrote."""
    with kvorum.connect("memory:") as db:
        gc.disable()
        try:
            gone = db.run(lambda tr: tr.set("k", tr.snapshot.get("k", 1)) or weakref.ref(tr.transaction.client))
            assert gone() is None
        finally:
            gc.enable()
