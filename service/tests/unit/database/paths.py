"""Databases in memory whose calls take one of the first five paths in the client's DESIGN.md, and that note each."""

from __future__ import annotations

import asyncio
import contextlib
import inspect

import kvorum
from kvorum_client._base.inline import here
from kvorum_client._connections import line
from kvorum_client.database.opening.embedded import ENDPOINT
from kvorum_client.database.opening.loop_thread import loop_thread
from tests.support.waiting import until

LOOP = "on the event loop"
THREAD = "in the caller's thread"
FINISHED = "finished by the loop"
HANDED = "handed to the loop"
STORE = "straight into the store"
NEVER_S = 10_000


class Requests(kvorum.Observer):
    def __init__(self):
        self.made = []

    def call_begun(self, method, family):
        self.made.append(method)


class Route:
    """
    A database for one path.

    An observer hands every blocking call to the loop. Without one, the patience of a line decides who gets the reply,
    and the store answers a read unless it is made to decline. No clock takes a line back or doubts the leader.
    """

    def __init__(self, path):
        self.path = path
        self.requests = Requests() if path in {LOOP, HANDED} else None
        self.db = kvorum.connect("memory:?timeout=120", observer=self.requests)
        self.taken = []
        """The path of each request; those that the client makes in the background are `LOOP`."""
        client = self.db.db.client
        caller, read = client.caller, client._node.read
        caller.nodes.topology.refresh_s = caller.nodes.topology.interval_s = NEVER_S
        caller.nodes.pools[ENDPOINT]._connections_max = 1  # after a watch, each has its first read made on the loop
        self._note(caller, "call", lambda: self.taken.append(LOOP if here.host is None else THREAD))
        self._note(caller, "_go_on", lambda: self._left_thread(FINISHED))
        self._note(caller, "_call_and_lend", lambda: self._left_thread(HANDED))
        client._node.read = lambda key: self._read(read, key)
        if path != STORE:
            client._node.read_at = self._decline

    @staticmethod
    def _decline(*_):
        raise LookupError

    @staticmethod
    def _note(caller, name, note):
        method = getattr(caller, name)
        setattr(caller, name, lambda *arguments, **options: note() or method(*arguments, **options))

    def _left_thread(self, path):
        self.taken.remove(THREAD)
        self.taken.append(path)

    def _read(self, read, key):
        def answer():
            with contextlib.suppress(LookupError):  # on a busy machine the node's clock may lag for a moment
                return [read(key)]

        if self.path != STORE:
            raise LookupError
        self.taken.append(STORE)
        return until(answer, "the store answers")[0]

    def begin(self, monkeypatch):
        """Prepare for a test: the next request takes the path."""
        monkeypatch.setattr(line, "PATIENCE_S", 0 if self.path == FINISHED else NEVER_S)
        monkeypatch.setattr(line, "LEND_S", NEVER_S)
        if self.requests is None:
            until(self._has_line, "a line is lent")
        self.taken.clear()

    def _has_line(self):
        self.taken.clear()
        self.db.exists("any")
        return HANDED not in self.taken


class Awaited:
    """Lets one test drive the async face, too: waits for whatever an object returns."""

    def __init__(self, thing):
        self.thing = thing

    def __getattr__(self, name):
        member = getattr(self.thing, name)
        if not callable(member):
            return Awaited(member) if isinstance(member, kvorum.AsyncReadTransaction) else member

        async def called(*arguments, **options):
            result = member(*arguments, **options)
            if inspect.isasyncgen(result):
                return [each async for each in result]
            if isinstance(result, kvorum.AsyncChanges):
                return Awaited(await result.__aenter__())
            if isinstance(result, kvorum.AsyncLock | kvorum.AsyncDatabase):
                return Awaited(result)
            return await result if inspect.isawaitable(result) else result

        return lambda *arguments, **options: loop_thread().call(called(*arguments, **options))

    def __next__(self):
        return self.__getattr__("__anext__")()

    def run(self, body, **options):
        return self.__getattr__("run")(lambda tr: asyncio.to_thread(body, Awaited(tr)), **options)
