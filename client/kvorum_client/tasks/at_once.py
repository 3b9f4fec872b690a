"""
The eager mode: when the outermost call that can enqueue has returned, its jobs run in the caller's thread.

A test runner wraps those calls, so that a program outside of tests has no eager mode, and pays nothing for it.
"""

from __future__ import annotations

import contextlib
import functools
from contextvars import Context, ContextVar, copy_context
from typing import TYPE_CHECKING, Any, Final

from kvorum_client.database import AsyncDatabase, Database, isolation
from kvorum_client.tasks._api.app import Task, Tasks
from kvorum_client.tasks._api.handles import JobFailedError
from kvorum_client.tasks._stored.records import current
from kvorum_client.tasks.eager import EagerWorker

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from kvorum_client.tasks._stored.records import JobInfo

is_on = False
_early: Final[set[Tasks]] = set()
"""Those that have got jobs before the tests began."""
_apps: Final[ContextVar[list[Tasks] | None]] = ContextVar("those that get jobs in the outermost call", default=None)
_imported = Context()
"""The context variables as the import of the program has left them."""


def isolate(eager: bool = False) -> None:  # noqa: FBT001, FBT002 - Django passes it by position
    """Isolate a test run before the program is imported, and wrap the calls for an eager one."""
    isolation.begin()
    if eager:
        _wrap()


def _wrap() -> None:
    while wrappings:
        owner, name, wrap = wrappings.pop()
        setattr(owner, name, functools.wraps(method := getattr(owner, name))(wrap(method)))


def begin() -> None:
    """Run jobs from now on. Earlier ones are dropped: they are older than the tests' SQL database."""
    global is_on, _imported
    _wrap()  # Django's part may have been imported since
    is_on, _imported = True, _imported if is_on else copy_context()
    while _early:
        if not isinstance((app := _early.pop()).connection.source, AsyncDatabase):
            for queue in app.connection.run(app.connection.db.client.run(app.store.queues)):
                app.queue(queue).purge()


def _is_outermost(subject: object) -> bool:
    """Whether the eager mode is on, and no other call that can enqueue encloses this one. Also notes the call's app."""
    if isinstance(app := subject.app if isinstance(subject, Task) else subject, Tasks):
        if isolation.is_on and not is_on:
            _early.add(app)
        elif (apps := _apps.get()) is not None and app not in apps:
            apps.append(app)
    return is_on and _apps.get() is None


@contextlib.contextmanager
def _outermost(subject: object) -> Iterator[tuple[EagerWorker, list[Tasks], list[JobInfo]]]:
    token, attempts = _apps.set(apps := list[Tasks]()), list["JobInfo"]()
    (context := _imported.copy()).run(_apps.set, apps)
    try:
        _is_outermost(subject)
        yield context.run(EagerWorker), apps, attempts
    except RuntimeError:  # jobs that do not end must not fail the next test too
        _early.update(apps)
        begin()
        raise
    finally:
        _apps.reset(token)
    for job in attempts:
        if job.state == "dead":
            msg = f"job {job.id} of {job.task} is a dead letter: {job.error}"
            raise JobFailedError(msg)


def then_run(subject: object, call: Callable[[], Any]) -> Any:
    """Make a call, and then run the jobs that it has enqueued."""
    if not _is_outermost(subject) or current.get():
        return call()
    with _outermost(subject) as (worker, apps, attempts):
        result = call()
        while apps:
            attempts.extend(worker.run(apps[0]))
            del apps[0]
    return result


def _blocking(method: Callable[..., Any]) -> Callable[..., Any]:
    return lambda self, /, *args, **kwargs: then_run(self, lambda: method(self, *args, **kwargs))


def _async(method: Callable[..., Any]) -> Callable[..., Any]:
    async def outermost(self: object, /, *args: Any, **kwargs: Any) -> Any:
        with _outermost(self) as (worker, apps, attempts):
            result = await method(self, *args, **kwargs)
            while apps:
                attempts.extend(await worker.arun(apps[0]))
                del apps[0]
        return result

    def called(self: object, /, *args: Any, **kwargs: Any) -> Any:
        return (outermost if _is_outermost(self) and not current.get() else method)(self, *args, **kwargs)

    return called


wrappings: Final[list[tuple[type, str, Callable[[Any], Any]]]] = [
    *[(Task, "enqueue", _blocking), (Tasks, "run_schedule", _blocking), (Database, "run", _blocking)],
    *[(Task, "aenqueue", _async), (Tasks, "arun_schedule", _async), (AsyncDatabase, "run", _async)],
]
"""The methods that are still to be wrapped. Django's part adds its own."""
