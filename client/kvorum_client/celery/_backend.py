"""Celery's result back end."""
# ruff: noqa: FBT001, FBT002 - Celery documents these methods

from __future__ import annotations

import contextlib
import math
import os
import threading
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final

from celery import signals, states
from celery.backends.base import KeyValueStoreBackend
from celery.exceptions import BackendGetMetaError, BackendStoreError, SoftTimeLimitExceeded
from celery.result import ResultSet
from kombu.exceptions import EncodeError, OperationalError
from kombu.utils.encoding import bytes_to_str, ensure_bytes

from kvorum_client import PermissionDeniedError
from kvorum_client._base.outage import Outage
from kvorum_client._base.reserve import Reserved
from kvorum_client.celery import _insides
from kvorum_client.celery._chords import COUNT_MAX, Chord, sweep
from kvorum_client.celery._link import part_for_work, worker_waits
from kvorum_client.celery._results import follow, pause
from kvorum_client.celery._urls import checked, database, shown
from kvorum_client.database import Database, KvorumError, TooLargeError, Transaction
from kvorum_client.toolkit import KEY_TTL, Bridge
from kvorum_idl.clock import monotonic

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

_CHORD_S_MIN: Final = 30 * 86_400
_IMPORTED_BY: Final = os.getpid()
_sweepers: Final[dict[tuple[str, str], object]] = {}
_counted: Final[ContextVar[dict[str, bool] | None]] = ContextVar("counted", default=None)
"""Set while a task's end is reported: the parts that were counted with their states, and if their chords are due."""


def _ends_task(method: Callable[..., Any]) -> Callable[..., Any]:
    """Unlike ``update_state``, this method stores a state that counts for a chord."""

    def ended(*arguments: Any, **options: Any) -> Any:
        before = _counted.set({})
        try:
            return method(*arguments, **options)
        finally:
            _counted.reset(before)

    return ended


def _commit(db: Database, key: tuple[str, ...], value: Any, ttl: float | None) -> None:
    """Unlike ``db.set``, a commit can use the reserve of a full store."""
    db.run(lambda tr: tr.set(key, value, ttl=ttl))


def _leaves(results: Iterable[Any]) -> list[Any]:
    return [leaf for each in results for leaf in (_leaves(each) if isinstance(each, ResultSet) else [each])]


def _members(group: Any) -> tuple[dict[int, Any], dict[int, int], list[Any]]:
    """The nested groups, the group of each nested task, and the tasks to wait for. Objects are known by their `id`."""
    nested = {id(each): each for each in group if isinstance(each, ResultSet)}
    owners = {id(leaf): key for key, each in nested.items() for leaf in _leaves(each)}
    return nested, owners, [leaf for leaf in _leaves(group) if not (id(leaf) in owners and leaf.ignored)]


def _shape(results: Iterable[Any]) -> list[Any]:
    return [_shape(each) if isinstance(each, ResultSet) else str(each.id) for each in results]


class Backend(KeyValueStoreBackend):
    """Stores results and counts chords. Celery creates it for a ``result_backend`` that is a URL of kvorum."""

    supports_autoexpire = supports_native_join = supports_result_compression = supports_failure_expires = True
    is_async = True
    key_t = staticmethod(bytes_to_str)
    mark_as_done = _ends_task(KeyValueStoreBackend.mark_as_done)
    mark_as_failure = _ends_task(KeyValueStoreBackend.mark_as_failure)
    mark_as_revoked = _ends_task(KeyValueStoreBackend.mark_as_revoked)

    def __init__(self, app: Any, url: str | None = None, **options: Any) -> None:
        url = checked(url, redis_backend_use_ssl=app.conf.get("redis_backend_use_ssl"))
        super().__init__(app=app, url=url, **options)
        self._ttl, self._failure_ttl = self._ttl_of(None), self._ttl_of(app.conf.get("result_failure_expires"))
        self.chord_ttl = self._ttl_of(app.conf.get("result_chord_expires"), _CHORD_S_MIN)
        self._unready: dict[Any, bytes] = {}  # the latest state, if another will follow: knowing it spares two requests

    def _ttl_of(self, expires: Any, least: float = KEY_TTL[0]) -> float | None:
        seconds = self.prepare_expires(self.expires if expires is None else expires, float)
        return min(max(seconds, least), KEY_TTL[1]) if seconds else None

    def __reduce__(self, args: Any = (), kwargs: Any = None) -> Any:
        return super().__reduce__(args, {**(kwargs or {}), "url": self.url, "expires": self.expires})

    def as_uri(self, include_password: bool = False) -> str:
        return self.url if include_password else shown(self.url)

    @property
    def _db(self) -> Database:
        return database(self.url)

    def _do(self, work: Callable[[], Any], error: type[Exception] = BackendStoreError, request: Any = None) -> Any:
        """A worker waits through an outage, until a cold shutdown. A caller gets ``error`` after the URL's timeout."""
        request = request or getattr(self.app.current_worker_task, "request", None)
        outage = Outage(self._db.db.client, "Celery's result back end waits for kvorum: %s")
        while True:
            with contextlib.suppress(*() if _counted.get() is None else [SoftTimeLimitExceeded]):  # the task has ended
                try:
                    with Reserved(part_for_work()):
                        return work()
                except TooLargeError as problem:
                    msg = f"the result is too large for kvorum: {problem}"
                    raise EncodeError(msg) from problem
                except KvorumError as problem:
                    if request is None or getattr(request, "is_eager", False) or not worker_waits(outage, problem):
                        raise error(str(problem)) from problem
                    _insides.end_at_cold_shutdown()
                    Bridge(self._db).run(pause(outage, problem))

    def get(self, key: str) -> Any:
        return self._do(lambda: self._db.get(("result", key)), BackendGetMetaError)

    def mget(self, keys: list[str]) -> list[Any]:
        return self._do(lambda: self._db.get_many([("result", key) for key in keys]), BackendGetMetaError)

    def set(self, key: str, value: str | bytes) -> None:
        self._do(lambda: _commit(self._db, ("result", key), ensure_bytes(value), self._ttl))

    def delete(self, key: str) -> None:
        self._do(lambda: self._db.delete(("result", key)))

    def _store_result(
        self, task_id: Any, result: Any, state: str, traceback: Any = None, request: Any = None, **_: Any
    ) -> None:
        meta = _insides.meta_of(self, result, state, traceback, request)
        self._record(task_id, meta, request, stored=True)

    def _record(self, task_id: Any, meta: dict[str, Any], request: Any, *, stored: bool) -> None:
        try:
            self._do(lambda: self._write(task_id, meta, request, stored=stored), request=request)
        except EncodeError as problem:  # Celery makes that the failure of a task, but has no answer for a failure
            if meta["status"] not in states.EXCEPTION_STATES:
                raise
            short = _insides.meta_of(self, self.prepare_exception(problem), meta["status"])
            self._do(lambda: self._write(task_id, short | {"children": []}, request, stored=stored), request=request)

    def _write(self, task_id: Any, meta: dict[str, Any], request: Any, *, stored: bool) -> None:
        """Store a state unless the task has succeeded. The end of a chord's part is counted in the same commit."""
        key, state, counted = ("result", self.get_key_for_task(task_id)), meta["status"], _counted.get()
        value = ensure_bytes(self.encode({**meta, "task_id": str(bytes_to_str(task_id))}))
        ttl = self._failure_ttl if state == states.FAILURE else self._ttl

        def also(tr: Transaction) -> None:
            chord.keep_callback(tr, request)
            if stored and not self._is_success(tr.get(key)):
                tr.set(key, value, ttl=ttl)

        if counted is not None and getattr(request, "chord", None) and request.group:
            chord, index = self._chord(request.group), COUNT_MAX if request.group_index is None else request.group_index
            part = ensure_bytes(self.encode({"status": state, "result": meta["result"]}))
            counted[task_id] = chord.count(("part", index, str(task_id)), part, 1, also)
            return
        seen = self._unready.pop(key, None)
        while not self._db.compare_and_set(key, seen, value, ttl=ttl):
            if self._is_success(seen := self._db.get(key)):
                return
        self._unready = {} if state in states.READY_STATES else {key: value}

    def _is_success(self, value: bytes | None) -> bool:
        return value is not None and self.decode(value)["status"] == states.SUCCESS

    def _chord(self, group_id: Any) -> Chord:
        return Chord(self, self._db, self.get_key_for_chord(group_id))

    def apply_chord(self, header_result_args: Any, *_: Any, **__: Any) -> None:
        group_id, members = header_result_args
        if type(members) is list and any(isinstance(each, ResultSet) for each in members):  # a generator stays unread
            db, key = self._db.with_codec("json"), ("chord", self.get_key_for_chord(group_id), "shape")
            self._do(lambda: _commit(db, key, _shape(members), self.chord_ttl), OperationalError)

    def set_chord_size(self, group_id: Any, chord_size: int) -> None:
        chord, amount = self._chord(group_id), COUNT_MAX - max(chord_size, 1) + 1
        if self._do(lambda: chord.count(("size",), b"%d" % chord_size, amount), OperationalError):
            chord.fire()

    def add_to_chord(self, chord_id: Any, result: Any) -> None:
        self._do(lambda: self._chord(chord_id).count(("added", str(result.id)), b"", -1), OperationalError)

    @_ends_task
    def _count_alone(self, request: Any, state: str, result: Any) -> bool:
        self._record(request.id, {"status": state, "result": self.encode_result(result, state)}, request, stored=False)
        return (_counted.get() or {})[request.id]

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_: Any) -> None:
        if request.chord and request.group and request.id:
            due = (_counted.get() or {}).get(request.id)
            if self._count_alone(request, state, result) if due is None else due:
                self._chord(request.group).fire(request.chord)

    def process_cleanup(self) -> None:
        if os.getpid() == _IMPORTED_BY:  # a quiet worker may import this module only after `worker_ready`
            self._begin_in_worker()

    def _begin_in_worker(self) -> None:
        _insides.check_hooks()
        if _sweepers.setdefault((self.url, self.chord_keyprefix), mark := object()) is mark:
            threading.Thread(target=sweep, args=(self, self._db), name="kvorum chords", daemon=True).start()

    def _settle(self, results: list[Any], options: dict[str, Any]) -> Iterator[list[Any]]:
        """Yield the results that have become ready, at least once in each interval."""
        _insides.refuse_in_eager_mode(self)
        bridge, waiting = Bridge(self._db), dict[bytes, list[Any]]()
        deadline = math.inf if options.get("timeout") is None else monotonic() + options["timeout"]
        known: list[Any] = []
        for each in results:
            key = bridge.db.space.pack(("result", self.get_key_for_task(each.id)))
            (known if _insides.known_state(each) else waiting.setdefault(key, [])).append(each)
        yield known
        for pairs in follow(bridge, waiting, deadline, options.get("interval") or 0.5):
            yield [each for key, value in pairs for each in self._tell(waiting, key, value, options.get("on_message"))]

    def _tell(self, waiting: dict[bytes, list[Any]], key: bytes, value: bytes | None, on_message: Any) -> list[Any]:
        """Pass a state on, and return the results that it has made ready."""
        if value is None or key not in waiting:
            return []
        meta = self.decode_result(value)
        if on_message is not None:
            on_message(meta)
        ready = waiting.pop(key) if meta["status"] in states.READY_STATES else []
        for each in ready:
            _insides.tell_state(each, meta)
        return ready

    def wait_for_pending(self, result: Any, *, propagate: bool = True, callback: Any = None, **options: Any) -> Any:
        # Celery's own part of on_interval raises a parent's exception. It reads each parent, so it awaits a failure.
        on_interval: Any = options.get("on_interval")
        listeners = _insides.callers_of(on_interval)
        for ready in self._settle([*_leaves(_insides.parents_of(result) if propagate else ()), result], options):
            failed = on_interval and any(each.state in states.PROPAGATE_STATES for each in ready)
            for call in [on_interval] if failed else listeners:
                call()
            if _insides.known_state(result) is not None:
                break
        return result.maybe_throw(propagate=propagate, callback=callback)

    def iter_native(self, result: Any, on_interval: Any = None, **options: Any) -> Iterator[tuple[Any, Any]]:
        nested, owners, leaves = _members(result)
        for ready in self._settle(leaves, options):
            for each in ready:
                if id(each) not in owners:
                    yield each.id, _insides.known_state(each)
                elif each.state in states.PROPAGATE_STATES and (group := nested.pop(owners[id(each)], None)):
                    yield group.id, group.results
            if on_interval is not None:
                on_interval()
        yield from ((group.id, group.results) for group in nested.values())


def check_logins() -> None:
    """Raise KvorumError if a worker may not store results. It must take no task, because Celery acks before it runs."""
    for each in [worker.app.backend for worker in _insides.workers() if isinstance(worker.app.backend, Backend)]:
        try:
            database(each.url).delete(("result", ""))  # no task has this key, and a full store allows a delete
        except PermissionDeniedError as problem:
            msg = f"result_backend is refused: {problem}"
            raise KvorumError(msg) from problem
        except KvorumError:
            pass  # tasks wait through an outage


@signals.worker_ready.connect  # type: ignore[untyped-decorator]
def _on_worker_ready(sender: Any, **_: Any) -> None:
    if isinstance(sender.app.backend, Backend):
        sender.app.backend._begin_in_worker()  # noqa: SLF001 - of this module
