"""
Counts the parts of chords, and sends their callbacks.

A chord's size sets its counter so high that the last increment overflows, which the store refuses. So parts count
without conflicts, and yet the last one knows that it is the last: its commit marks the chord as due. Whoever holds a
due chord's lock sends the callback and deletes the chord. Every worker looks for due chords whose sender has died.
"""

from __future__ import annotations

import contextlib
import json
import logging
import threading
import uuid
from typing import Any, Final

from celery import maybe_signature, states
from celery.exceptions import BackendError, ChordError, SoftTimeLimitExceeded
from kombu import serialization
from kombu.exceptions import EncodeError, OperationalError
from kombu.utils.encoding import ensure_bytes

from kvorum_client._base.reserve import Reserved
from kvorum_client.celery._link import part_for_work
from kvorum_client.celery.stored import once
from kvorum_client.database import CounterOverflowError, Database, KvorumError, TooLargeError, Transaction

COUNT_MAX: Final = 2**63 - 1
SWEEP_S: Final = 5.0
DEATHS_MAX: Final = 3
"""So many workers may die while they take over one callback. Then the chord fails."""
PASSING: Final = (KvorumError, BackendError, OperationalError, SoftTimeLimitExceeded, TimeoutError)
"""After these errors a chord stays due."""

log = logging.getLogger("kvorum")


class Chord:
    """The keys of one chord. Each write may be repeated after an unknown outcome."""

    def __init__(self, backend: Any, db: Database, name: str) -> None:
        self._backend, self._db, self._name, self._ttl = backend, db, name, backend.chord_ttl
        self._own, self._due = ("chord", name), ("chord", "due", name)

    def count(self, key: tuple[Any, ...], value: bytes, amount: int, also: Any = None) -> bool:
        """Store a new key and add ``amount``, in one commit with ``also``. Returns whether the chord is due."""

        def counted(tr: Transaction, *, careful: bool = False) -> bool:
            if also is not None:
                also(tr)
            own = tr / self._own
            if not own.set_if_absent(key, value, ttl=self._ttl):
                return tr.exists(self._due)
            if careful and own.with_codec("json").get("count", 0) + amount > COUNT_MAX:
                tr.set_if_absent(self._due, uuid.uuid4().hex.encode(), ttl=self._ttl)
                return True
            own.increment("count", amount, ttl=self._ttl)
            return False

        try:
            return self._db.run(counted)
        except CounterOverflowError:
            return self._db.run(lambda tr: counted(tr, careful=True))

    def keep_callback(self, tr: Transaction, request: Any) -> None:
        """The callback came in a message, so one of the serializers that the worker accepts can write it."""
        conf, own = self._backend.app.conf, tr / self._own
        for name in () if own.exists("callback") else (conf.task_serializer, *conf.accept_content):
            with contextlib.suppress(EncodeError):
                *form, body = serialization.dumps(request.chord, serialization.registry.type_to_name.get(name, name))
                head = json.dumps([getattr(request, "task", None), *form]).encode()
                own.set("callback", head + b"\n" + ensure_bytes(body), ttl=self._ttl)
                return

    def fire(self, callback: Any = None) -> None:
        """Send the callback of a due chord, unless another process is at it. Without ``callback``, the stored one."""
        try:
            with self._db.lock(self._own, timeout=0), Reserved(part_for_work()):
                if (token := self._db.get(self._due)) and (callback := callback or self._stored_callback()):
                    self._send(maybe_signature(callback, app=self._backend.app), token.decode())
                    self._db.run(self._delete)
        except PASSING as problem:
            log.warning("a worker will finish the chord %s later, if it is still due: %r", self._name, problem)

    def _delete(self, tr: Transaction) -> None:
        tr.clear(self._own)
        tr.delete(self._due)

    def _stored_callback(self) -> Any:
        app, own = self._backend.app, self._db / self._own
        head, _, body = own.get("callback").partition(b"\n")
        task, *form = json.loads(head)
        if task is not None and task not in app.tasks:  # of another application, which has other routes
            return None
        own.increment("deaths", ttl=self._ttl)
        return serialization.loads(body, *form, accept=serialization.prepare_accept_content(app.conf.accept_content))

    def _send(self, callback: Any, token: str) -> None:
        before = once.set(token)
        try:
            values = self._values()
            if self._db.exists(self._due):  # else this process has stalled, and another has deleted the parts
                callback.delay(values)
        except Exception as problem:
            if isinstance(problem, PASSING) and not isinstance(problem, TooLargeError):
                self._db.delete((*self._own, "deaths"))
                raise
            log.exception("Chord %r raised", self._name)
            error = problem if isinstance(problem, ChordError) else ChordError(f"Callback error: {problem!r}")
            self._backend.chord_error_from_stack(callback, error)
        finally:
            once.reset(before)

    def _values(self) -> list[Any]:
        """The parts' results in the header's order, and in its shape if it has nested groups."""
        own, pairs = self._db / self._own, []
        deaths, shape = own.with_codec("json").get_many(["deaths", "shape"])
        if (deaths or 0) > DEATHS_MAX:
            msg = f"{DEATHS_MAX} workers have died while they sent the callback"
            raise ChordError(msg)
        for (*_, task_id), part in own.items("part"):
            meta = self._backend.decode_result(part)
            if meta["status"] in states.PROPAGATE_STATES:
                msg = f"Dependency {task_id} raised {meta['result']!r}"
                raise ChordError(msg) from meta["result"]
            pairs.append((task_id, meta["result"]))
        by_id = dict(pairs)

        def filled(node: Any) -> Any:
            if isinstance(node, list):
                return [*map(filled, node)]
            return by_id[node] if node in by_id else self._backend.get_result(node)

        return [value for _, value in pairs] if shape is None else filled(shape)


def sweep(backend: Any, db: Database) -> None:
    """Take over each chord that is due at two looks in a row, for as long as the process lives."""
    due: set[str] = set()
    while True:
        threading.Event().wait(SWEEP_S)  # tests replace time.sleep
        with contextlib.suppress(KvorumError):
            before, due = due, {key[-1] for key in db.keys(prefix=("chord", "due", backend.chord_keyprefix))}
            for name in before & due:
                try:
                    Chord(backend, db, name).fire()
                except Exception:
                    log.exception("the callback of the chord %s can't be sent", name)
