"""
All that kvorum uses of Celery's and kombu's insides. `HOOKS` lists each use, and a worker checks them at its start.

Two kinds of use are only listed here: the private methods that the channel and the back end override, and the patches
of `kvorum_kombu`, which must be in place before kombu knows of kvorum.
"""
# ruff: noqa: SLF001 - the subject of this module

from __future__ import annotations

import functools
import inspect
import logging
import os
import traceback
import weakref
from pkgutil import resolve_name
from types import CodeType
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

import celery
import kombu
from celery import bootsteps, signals, states
from celery.exceptions import Reject, TaskRevokedError, TimeLimitExceeded, WorkerTerminate
from celery.worker import state as worker_state

if TYPE_CHECKING:
    from collections.abc import Iterator

DRIVER_TYPE: Final = "redis"
"""By this name Celery allows mingle, gossip, fan-out events and worker_disable_prefetch."""
_PREFORK: Final = "celery.concurrency.prefork"

log: Final = logging.getLogger("kvorum")
_made: Final[dict[Any, int]] = {}
signals.worker_init.connect(lambda sender, **_: _made.update({sender: os.getpid()}), weak=False)


def workers() -> dict[Any, int]:
    """Celery's workers that run in this process or in its parent, each with the id of its main process."""
    ended = getattr(bootsteps, "TERMINATE", object())  # no signal tells of a cold shutdown, which ends a test's worker
    return {each: pid for each, pid in _made.copy().items() if getattr(each.blueprint, "state", None) != ended}


def runs_tasks_here() -> bool:
    """Whether a worker runs its tasks in this process, and not in children."""
    return any(worker.pool_cls.__module__ != _PREFORK for worker, pid in workers().items() if pid == os.getpid())


def is_cold() -> bool:
    """Whether a cold shutdown has begun. Celery then sets the flag to the exit code, which may be 0."""
    code = getattr(worker_state, "should_terminate", None)
    return code is not None and code is not False


def end_at_cold_shutdown() -> None:
    """Leave a wait that Celery cannot interrupt."""
    if is_cold():
        raise WorkerTerminate(worker_state.should_terminate)


def sends_successors() -> bool:
    """Whether a task has returned, and Celery sends its callbacks or the rest of its chain. No signal tells that."""
    tracers = [frame.f_locals for frame, _ in traceback.walk_stack(None) if frame.f_code.co_name == "trace_task"]
    return {each["state"] for each in tracers if "state" in each} == {states.SUCCESS}


def forbids_prefetch(qos: Any) -> bool:
    """With ``worker_disable_prefetch``, Celery replaces this method."""
    return "can_consume" in vars(qos)


def queue_of(channel: Any, consumer_tag: str) -> str | None:
    """The queue that a consumer takes from. None if the consumer is cancelled."""
    return channel._tag_to_queue[consumer_tag] if consumer_tag in channel._consumers else None


def priority_of(channel: Any, message: dict[str, Any]) -> int:
    """From 0 to 9."""
    return int(channel._get_message_priority(message))


def known_state(result: Any) -> dict[str, Any] | None:
    """The final state that an `AsyncResult` has seen."""
    known: dict[str, Any] | None = result._cache
    return known


def tell_state(result: Any, meta: dict[str, Any]) -> None:
    """Give an `AsyncResult` its final state."""
    result._maybe_set_cache({**meta})


def parents_of(result: Any) -> Any:
    """The results before this one in its chain."""
    return result._parents()


def callers_of(on_interval: Any) -> list[Any]:
    """The caller's own parts of ``on_interval``. Celery's part reads each parent, and raises its exception."""
    return [*filter(None, getattr(on_interval, "listeners", [on_interval]))]


def meta_of(backend: Any, result: Any, state: str, trace: Any = None, request: Any = None) -> dict[str, Any]:
    """What Celery stores of a task's state."""
    return dict(backend._get_result_meta(result=result, state=state, traceback=trace, request=request))


def refuse_in_eager_mode(backend: Any) -> None:
    """Raise or warn as Celery's own back ends do before they wait."""
    backend._ensure_not_eager()


class Holder(Protocol):
    """A channel that hears of its tasks what kombu's interface does not tell. Each call has a delivery tag."""

    def is_still_held(self, tag: str, /) -> bool:
        """Whether the task may go on towards its pool."""

    def note_waiting(self, tag: str, /) -> None:
        """The task is decoded, and waits for its turn."""

    def note_begin(self, tag: str, /) -> None:
        """The task begins when this returns."""

    def note_death(self, tag: str, /) -> None:
        """If the task is requeued next, its child process has died."""

    def basic_ack(self, tag: str, /) -> None:
        """Acknowledge the message."""


def follow(request: Any, holder: Holder, tag: str) -> None:
    """Tell a holder what becomes of a task that Celery has received."""
    holder.note_waiting(tag)
    request.execute_using_pool = functools.partial(_execute, weakref.ref(request), holder, tag)
    if request.task.acks_late and request.task.reject_on_worker_lost and hasattr(request, "on_failure"):
        request.on_failure = functools.partial(_fail, request.on_failure, holder, tag)


def _execute(request: Any, holder: Holder, tag: str, pool: Any, **options: Any) -> Any:
    """A task may still wait inside its pool. All pools but prefork accept it in the thread that then runs it."""
    if not holder.is_still_held(tag):
        raise TaskRevokedError(request().id)
    if getattr(pool, "uses_semaphore", True):
        holder.note_begin(tag)
    else:
        request().on_accepted = functools.partial(_accept, request, holder, tag)
    return type(request()).execute_using_pool(request(), pool, **options)


def _accept(request: Any, holder: Holder, tag: str, *arguments: Any, **options: Any) -> None:
    """Celery leaves an early ack to its loop, which the solo pool blocks until the task has ended."""
    if not holder.is_still_held(tag):
        raise TaskRevokedError(request().id)
    holder.note_begin(tag)
    type(request()).on_accepted(request(), *arguments, **options)
    if getattr(request(), "acknowledged", False):
        holder.basic_ack(tag)


def _fail(on_failure: Any, holder: Holder, tag: str, info: Any, *arguments: Any, **options: Any) -> Any:
    """
    Celery requeues a task that asks for it, one that has run out of time, and one whose child has died.

    Releases of Celery report a death by different exceptions, so every other exception counts as one.
    """
    if not isinstance(getattr(info.exception, "exc", info.exception), Reject | TimeLimitExceeded):
        holder.note_death(tag)
    return on_failure(info, *arguments, **options)


class Hook(NamedTuple):
    """Something inside Celery or kombu that kvorum relies on."""

    place: str
    """``module:attribute``"""
    words: tuple[str, ...]
    """Attributes of that object; for a function, the names and texts in its code."""
    loss: str
    """What fails without it."""


_REQUEST: Final = "celery.worker.request:Request"
_CHANNEL: Final = "kombu.transport.virtual:Channel"
_BACKEND: Final = "celery.backends.base:KeyValueStoreBackend"
_NO_PATIENCE: Final = "workers don't wait through an outage"
_NO_BEGINS: Final = "a worker that was frozen begins tasks that others have taken over"
_NO_DEATHS: Final = "a task that kills its worker or its child is never set aside"
_NO_RESULTS: Final = "get() fails"
_NO_QUEUES: Final = "queues cannot be declared, counted, purged or consumed"

HOOKS: Final = (
    Hook("celery.worker.worker:WorkController.setup_instance", ("worker_init", "blueprint", "pool_cls"), _NO_PATIENCE),
    Hook("celery.bootsteps:Blueprint.stop", ("state", "TERMINATE"), "delay() waits for ever after a test's worker"),
    Hook("celery.worker.state:maybe_shutdown", ("should_terminate",), "a cold shutdown waits through an outage"),
    Hook(f"{_PREFORK}:TaskPool", ("uses_semaphore",), _NO_BEGINS),
    Hook("celery.app.trace:build_tracer", ("trace_task", "state"), "a soft time limit can cut a chain short"),
    Hook("celery.worker.strategy:default", ("task_received",), f"{_NO_BEGINS}, and {_NO_DEATHS}"),
    Hook("celery.worker.worker:WorkController._process_task", ("execute_using_pool", "TaskRevokedError"), _NO_BEGINS),
    Hook(_REQUEST, ("execute_using_pool", "on_accepted", "acknowledged"), _NO_BEGINS),
    Hook("celery.worker.request:create_request_cls", ("on_accepted", "on_failure"), _NO_DEATHS),
    Hook("celery.worker.consumer.mingle:Mingle.compatible_transports", (DRIVER_TYPE,), "workers don't mingle"),
    Hook("celery.worker.consumer.gossip:Gossip.compatible_transports", (DRIVER_TYPE,), "workers don't gossip"),
    Hook("celery.events.event:get_exchange", (DRIVER_TYPE, "fanout"), "events are stored in queues"),
    Hook("celery.worker.consumer.tasks:Tasks.start", ("can_consume", DRIVER_TYPE), "workers always prefetch"),
    Hook("celery.result:AsyncResult", ("_maybe_set_cache", "_parents"), _NO_RESULTS),
    Hook("celery.result:AsyncResult._maybe_set_cache", ("_set_cache",), _NO_RESULTS),
    Hook("celery.result:AsyncResult._set_cache", ("_cache",), _NO_RESULTS),
    Hook("vine:promise", ("listeners",), "get() polls the parents of a chain"),
    Hook(_BACKEND, ("_get_result_meta", "_ensure_not_eager"), "results cannot be stored or awaited"),
    Hook(f"{_BACKEND}.store_result", ("_store_result",), "a late state can replace SUCCESS"),
    Hook(_CHANNEL, ("_new_queue", "_size", "_purge", "_get_message_priority"), _NO_QUEUES),
    Hook(f"{_CHANNEL}.__init__", ("_qos", "_consumers", "_tag_to_queue"), _NO_QUEUES),
    Hook("kombu:Connection.__init__", ("_TAKEN_FOR_A_HOST",), "a URL with file: is taken for one of RabbitMQ"),
    Hook("kombu.utils.url:sanitize_url", ("shown",), "a URL with several ports cannot be shown"),
    Hook("celery._state:_get_active_apps", ("_apps",), "each forked sender imports kvorum anew"),
)


def _words_in(code: CodeType) -> Iterator[object]:
    yield from (code.co_name, *code.co_names, *code.co_varnames, *code.co_cellvars)
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _words_in(constant)
        else:
            yield from constant if isinstance(constant, tuple | frozenset) else [constant]


def _words_of(found: Any) -> set[object]:
    """Tracers and kvorum wrap functions, so the wrapped ones count too."""
    if isinstance(found, set | frozenset):
        return {*found}
    own = _words_in(found.__code__) if hasattr(found, "__code__") else dir(found)
    wrapped = _words_of(found.__wrapped__) if hasattr(found, "__wrapped__") else ()
    return {*own, *wrapped}


def _is_readable(found: Any, package: str) -> bool:
    """Whether the package's own object can be seen. A tracer's wrapper may hide it, as Sentry's does."""
    if isinstance(found, type | set | frozenset):
        return True
    module: str = getattr(inspect.unwrap(found), "__globals__", {}).get("__name__", "")
    return module.partition(".")[0] == package


def lacks(hook: Hook) -> list[str]:
    """The parts of a hook that are known to be missing."""
    try:
        found = resolve_name(hook.place)
    except ImportError, AttributeError:
        return [hook.place]
    module = hook.place.partition(":")[0]
    if not _is_readable(found, package=module.partition(".")[0]):
        return []
    words = _words_of(found)
    return [f"{word} in {hook.place}" for word in hook.words if word not in words]


@functools.cache
def check_hooks() -> None:
    """Name each missing hook, once in a process. The worker goes on, because most of them serve only edge cases."""
    for hook in HOOKS:
        if missing := lacks(hook):
            text = (
                "kvorum misses %s, with Celery %s and kombu %s. Without that, %s. "
                "Upgrade kvorum, or return to an earlier Celery"
            )
            log.error(text, " and ".join(missing), celery.__version__, kombu.__version__, hook.loss)
