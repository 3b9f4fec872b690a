"""What a program has run beside its tasks, and the context that travels with its jobs; docs/hooks.md is the manual."""

from __future__ import annotations

import contextlib
import faulthandler
import functools
import inspect
import json
import logging
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final

from kvorum_client.recipes.checks import signature
from kvorum_client.tasks._stored.records import JobNotFoundError, current

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator, Mapping
    from contextlib import AbstractContextManager

    from kvorum_client.tasks._api.handles import JobHandle
    from kvorum_client.tasks._stored.records import Record

CONTEXT_BYTES_MAX: Final = 2000
START_S: Final = 600.0
"""How long a hook may take at the start of a worker's child."""

log: Final = logging.getLogger("kvorum")


class StartHookError(RuntimeError):
    """A hook of `Tasks.on_process_start` has failed. The hook's exception is the cause."""


class Hooks:
    """One app's hooks for start, stop and failure, and the sources of the context that its jobs carry."""

    def __init__(self, tasks: Mapping[str, object]) -> None:
        self._tasks = tasks
        self.starts: list[Callable[[], Any]] = []
        self.stops: list[Callable[[], Any]] = []
        self.failures: dict[str, Any] = {}
        """They run as tasks, in the queue of the job that has failed."""
        self._variables: dict[str, ContextVar[Any]] = {}
        self._carriers: list[tuple[Callable[[], Mapping[str, Any]], Callable[..., AbstractContextManager[Any]]]] = []

    def stamp(self, record: Record) -> bool:
        """Name the hooks in a job, for whichever process makes it a dead letter; False if it is another program's."""
        is_ours = record["task"] in self._tasks or record["state"] == "running"
        if is_ours and (self.failures or "on_failure" in record) and record["task"] not in self.failures:
            record["on_failure"] = [*self.failures]
        return is_ours

    # --- the context ---

    def carry(self, source: Any, bind: Any) -> None:
        """See `Tasks.carry`."""
        if isinstance(source, ContextVar) and bind is None:
            self._variables[source.name] = source
        elif callable(source) and callable(bind):
            self._carriers.append((source, bind))
        else:
            msg = "carry needs a ContextVar, or two functions: one that gives a dict, and one that binds it"
            raise TypeError(msg)

    def capture(self) -> Record:
        """The field of a new job."""
        context = {} if (job := current.get()) is None else dict(job.context)
        for read, _ in self._carriers:
            try:
                context |= read()
            except Exception:  # a worker's schedules enqueue too, outside of any request
                log.warning("a job goes without the context of %r", read, exc_info=True)
        for name, variable in self._variables.items():
            if (value := variable.get(self)) is not self:
                context[name] = value
        if not context:
            return {}
        context = {name: _copied(name, value) for name, value in context.items()}
        if len(text := json.dumps(context)) > CONTEXT_BYTES_MAX:
            largest = max(context, key=lambda name: len(str(context[name])))
            msg = f"a job's context may have {CONTEXT_BYTES_MAX} bytes, not {len(text)}; most are in {largest!r}"
            raise ValueError(msg)
        return {"context": context}

    def bind(self, context: dict[str, Any], undo: contextlib.ExitStack) -> None:
        """Give an attempt the context of its caller."""
        for name, variable in self._variables.items():
            if name in context:
                undo.callback(variable.reset, variable.set(context[name]))
        for _, bind in self._carriers:
            undo.enter_context(bind(**context))

    # --- processes ---

    @contextlib.contextmanager
    def process(self, *, guarded: bool = False) -> Iterator[None]:
        """Run the blocking hooks of a process. If it is ``guarded``, a start that hangs ends it."""
        for hook in _of_kind(self.starts, is_async=False):
            with _starting(hook, guarded=guarded):
                hook()
        try:
            yield
        finally:
            for hook in _of_kind(self.stops[::-1], is_async=False):
                with _stopping(hook):
                    hook()

    @contextlib.asynccontextmanager
    async def loop(self, *, guarded: bool = False) -> AsyncIterator[None]:
        """The same for the async hooks."""
        for hook in _of_kind(self.starts, is_async=True):
            with _starting(hook, guarded=guarded):
                await hook()
        try:
            yield
        finally:
            for hook in _of_kind(self.stops[::-1], is_async=True):
                with _stopping(hook):
                    await hook()


def _copied(name: object, value: object) -> object:
    """A carried value as its job gets it. Equality would miss an enum that has become text."""
    try:
        if isinstance(name, str) and repr(copy := json.loads(json.dumps(value))) == repr(value):
            return copy
    except TypeError, ValueError:
        pass
    msg = f"app.carry cannot pass {name!r}, since JSON would change this {type(value).__name__}"
    raise TypeError(msg + ": give carry two functions that convert it, as by str(...) or list(...), and back")


def _of_kind(hooks: list[Callable[[], Any]], *, is_async: bool) -> list[Callable[[], Any]]:
    return [hook for hook in hooks if inspect.iscoroutinefunction(hook) == is_async]


@contextlib.contextmanager
def _starting(hook: object, *, guarded: bool) -> Iterator[None]:
    if guarded:
        faulthandler.dump_traceback_later(START_S, exit=True, file=2)
    try:
        yield
    except Exception as problem:
        msg = f"the on_process_start hook {hook!r} has failed, so this process runs no job"
        raise StartHookError(msg) from problem
    finally:
        if guarded:
            faulthandler.cancel_dump_traceback_later()


@contextlib.contextmanager
def _stopping(hook: object) -> Iterator[None]:
    try:
        yield
    except Exception:
        log.exception("the on_process_stop hook %r has failed", hook)


def must_take(hook: Any, name: str, *arguments: str) -> None:
    """Refuse what cannot be called with these arguments."""
    if callable(hook) and not (inspect.isgeneratorfunction(hook) or inspect.isasyncgenfunction(hook)):
        with contextlib.suppress(TypeError):
            signature(hook).bind(*arguments)
            return
    msg = f"{name} needs a function like hook({', '.join(arguments)}), not {hook!r}"
    raise TypeError(msg)


def with_job(handle: Callable[[str], JobHandle[Any]], hook: Any) -> Callable[..., Any]:
    """A hook of `Tasks.on_failure` as a task, which gets the id of the dead letter. That may be purged by then."""
    takes_tr = callable(hook) and next(iter(signature(hook).parameters), None) == "tr"
    must_take(hook, "on_failure", *["tr"] * takes_tr, "job")

    def call(*args: Any) -> None:
        try:
            job = handle(args[-1]).info()
        except JobNotFoundError:
            return
        hook(*args[:-1], job)

    async def acall(*args: Any) -> None:
        try:
            job = await handle(args[-1]).ainfo()
        except JobNotFoundError:
            return
        await hook(*args[:-1], job)

    return functools.wraps(hook)(acall if inspect.iscoroutinefunction(hook) else call)
