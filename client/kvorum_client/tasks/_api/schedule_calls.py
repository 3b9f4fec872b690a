"""The calls of `Tasks` that store, pause, run, list and delete schedules."""

from __future__ import annotations

import inspect
import math
from datetime import UTC
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._jobs import job_clock
from kvorum_client._jobs.rules import must_be_name
from kvorum_client.database import AsyncTransaction, Transaction
from kvorum_client.database.transactions.pending import Step
from kvorum_client.database.transactions.running import given_or_running
from kvorum_client.recipes.checks import must_be
from kvorum_client.tasks._stored import stored_schedules
from kvorum_client.tasks._stored.schedules import CALL_BYTES_MAX, call_of
from kvorum_client.tasks._stored.timeline import Times
from kvorum_client.toolkit import must_be_awaited

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
    from datetime import tzinfo

    from kvorum_client.backends.connection import Connection
    from kvorum_client.tasks._api.handles import JobHandle
    from kvorum_client.tasks._stored.records import Record, ScheduleInfo
    from kvorum_client.tasks._stored.schedules import Schedule, _Task
    from kvorum_client.tasks._stored.store import Store
    from kvorum_client.toolkit import Seconds


NAME_BYTES_MAX: Final = 500
LISTED_MAX: Final = 1000


class ScheduleCalls:
    """A part of `Tasks`. A call takes effect if and when ``tr`` commits, or else the running transaction."""

    if TYPE_CHECKING:
        connection: Connection
        schedules: dict[str, Schedule]

        @property
        def store(self) -> Store: ...
        def _carried(self) -> Record: ...
        def job(self, job_id: str) -> JobHandle[Any]: ...
        async def check_database(self, tr: AsyncTransaction) -> None: ...
        def _rule_of(self, name: str, task: Any, **given: Any) -> tuple[Any, str | float] | None: ...

    def set_schedule(
        self,
        name: str,
        task: _Task,
        *,
        cron: str | None = None,
        every: Seconds | None = None,
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
        timezone: str | tzinfo | None = None,
        overlap: bool = False,
        tr: Transaction | None = None,
    ) -> None:
        """
        Create or replace a periodic schedule that is stored in the database.

        Running workers pick up the change. A paused schedule stays paused. With ``tr``, the change takes effect if and
        when that transaction commits. The other arguments are those of `Tasks.schedule`.

        After the commit, no job is enqueued by the old rule or with the old arguments. A new line, zone or interval
        gets no job for earlier times. Setting the same rule again loses no due time. The jobs get the context that
        `Tasks.carry` captures at this call.

        The name may have 500 bytes, and the encoded arguments 8,000 bytes. The time zone must have a name.

        A schedule that could never run raises TypeError or ValueError, and nothing is stored. Examples are a cron line
        without a next time, an unknown zone, a ``delay`` that outlasts ``expires``, and arguments that do not fit the
        task or the codec.
        """
        self._now(self._setting(name, task, cron, every, args, kwargs, timezone, overlap=overlap), tr)

    @inspect.markcoroutinefunction
    def aset_schedule(
        self,
        name: str,
        task: _Task,
        *,
        cron: str | None = None,
        every: Seconds | None = None,
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
        timezone: str | tzinfo | None = None,
        overlap: bool = False,
        tr: AsyncTransaction | None = None,
    ) -> Coroutine[Any, Any, None]:
        """Create or replace a periodic schedule that is stored in the database. Async version of `set_schedule`."""
        step = self._setting(name, task, cron, every, args, kwargs, timezone, overlap=overlap)
        return self._later("aset_schedule", step, tr)

    def pause_schedule(self, name: str, *, tr: Transaction | None = None) -> None:
        """Pause a schedule, so that it enqueues no jobs. Raises ScheduleNotFoundError for an unknown name."""
        self._now(partial(stored_schedules.pause, name=_name(name)), tr)

    @inspect.markcoroutinefunction
    def apause_schedule(self, name: str, *, tr: AsyncTransaction | None = None) -> Coroutine[Any, Any, None]:
        """Pause a schedule, so that it enqueues no jobs. Async version of `pause_schedule`."""
        return self._later("apause_schedule", partial(stored_schedules.pause, name=_name(name)), tr)

    def resume_schedule(self, name: str, *, tr: Transaction | None = None) -> None:
        """
        Resume a paused schedule. Due times that passed during the pause are skipped.

        An unknown name raises ScheduleNotFoundError.
        """
        self._now(partial(stored_schedules.pause, name=_name(name), paused=False), tr)

    @inspect.markcoroutinefunction
    def aresume_schedule(self, name: str, *, tr: AsyncTransaction | None = None) -> Coroutine[Any, Any, None]:
        """Resume a paused schedule. Async version of `resume_schedule`."""
        return self._later("aresume_schedule", partial(stored_schedules.pause, name=_name(name), paused=False), tr)

    def run_schedule(self, name: str, *, tr: Transaction | None = None) -> JobHandle[Any]:
        """
        Enqueue a schedule's job now, and return the job's handle.

        This works for a paused schedule too. A schedule without ``overlap`` returns its unfinished job, if it has one.

        The job gets the context that `Tasks.carry` captures at this call, if there is any.

        The program that declares a schedule can run it before any worker has started. A declared schedule whose encoded
        arguments exceed 8,000 bytes is refused.

        An unknown name raises ``kvorum.ScheduleNotFoundError``, which is a LookupError.
        """
        return self._now(partial(self._run_schedule, name=_name(name), caller=self._carried()), tr)

    @inspect.markcoroutinefunction
    def arun_schedule(self, name: str, *, tr: AsyncTransaction | None = None) -> Coroutine[Any, Any, JobHandle[Any]]:
        """Enqueue a schedule's job now, and return the job's handle. Async version of `run_schedule`."""
        return self._later("arun_schedule", partial(self._run_schedule, name=_name(name), caller=self._carried()), tr)

    def delete_schedule(self, name: str, *, tr: Transaction | None = None) -> bool:
        """
        Delete a schedule, and return whether it existed. The jobs that it has enqueued remain.

        An unfinished job counts as the previous job of a new schedule with the same name. A schedule that a worker
        still declares comes back within two minutes, without its pause.
        """
        return self._now(partial(stored_schedules.delete, name=_name(name)), tr)

    @inspect.markcoroutinefunction
    def adelete_schedule(self, name: str, *, tr: AsyncTransaction | None = None) -> Coroutine[Any, Any, bool]:
        """Delete a schedule, and return whether it existed. Async version of `delete_schedule`."""
        return self._later("adelete_schedule", partial(stored_schedules.delete, name=_name(name)), tr)

    def list_schedules(
        self, prefix: str = "", *, after: str | None = None, limit: int = 100, tr: Transaction | None = None
    ) -> list[ScheduleInfo]:
        """
        Return the schedules whose names begin with ``prefix``, sorted by name.

        For the next page, pass the last name as ``after``.

        ``limit`` may be up to 1,000.
        """
        return self._at_once(_listing(prefix, after, limit), tr)

    @inspect.markcoroutinefunction
    def alist_schedules(
        self, prefix: str = "", *, after: str | None = None, limit: int = 100, tr: AsyncTransaction | None = None
    ) -> Coroutine[Any, Any, list[ScheduleInfo]]:
        """Return the schedules whose names begin with ``prefix``, sorted by name. Async version of `list_schedules`."""
        return self._awaited("alist_schedules", _listing(prefix, after, limit), tr)

    async def _run_schedule(self, store: Store, tr: Any, name: str, caller: Record) -> JobHandle[Any]:
        try:
            return self.job(await stored_schedules.run_now(store, tr, name, caller))
        except stored_schedules.ScheduleNotFoundError:
            if name not in self.schedules:
                raise
        fields, arguments = self.schedules[name].job(store)  # no worker has run it, as in a test
        return self.job(await store.put(tr, fields | caller | {"state": "waiting", "due": job_clock.wall()}, arguments))

    def _setting(
        self, name: str, task: Any, cron: Any, every: Any, args: Any, kwargs: Any, timezone: Any, *, overlap: bool
    ) -> Callable[..., Awaitable[None]]:
        """Check a schedule; returns the step that stores it."""
        if _name(name) in self.schedules:
            msg = f"app.schedule has declared {name!r}: choose another name"
            raise ValueError(msg)
        found = self._rule_of(name, task, cron=cron, every=every, args=args, kwargs=kwargs, overlap=overlap)
        if found is None:
            return _nothing
        task, when = found
        using = task._using  # noqa: SLF001 - of this package
        if once := [key for key in using if key in {"tr", "at", "after"}]:
            msg = f"using({once[0]}=...) is for one job, not for a schedule" + "; pass tr to this call" * ("tr" in once)
            raise ValueError(msg)
        timezone = self._zone(timezone, cron)
        zone = "UTC" if timezone is UTC else getattr(timezone, "key", None) or getattr(timezone, "zone", timezone)
        must_be(zone, str, "a stored schedule needs a time zone with a name, such as 'Europe/Oslo'")
        if cron is None and zone != "UTC":
            msg = "an interval has no time zone: for a time of day, give cron"
            raise ValueError(msg)
        if cron is not None:
            must_be(cron, str, "cron must be a line such as '30 2 * * *'")
        if Times(when, zone).after(job_clock.wall()) == math.inf:
            msg = f"the schedule would never run: {cron!r} has no next time in {zone}"
            raise ValueError(msg)
        fields, arguments = task.job_for(args, kwargs or {}, self.store.codec)
        if len(arguments) > CALL_BYTES_MAX:
            msg = f"a schedule's arguments may have {CALL_BYTES_MAX} bytes, not {len(arguments)}: pass an id instead"
            raise ValueError(msg)
        return partial(stored_schedules.put, name=name, rule=[when, zone], call=call_of(fields, arguments))

    async def _step[T](self, step: Callable[..., Awaitable[T]], tr: AsyncTransaction | None) -> T:
        client = self.connection.db.client
        if tr is None:
            return await client.run(partial(step, self.store))
        if not client.owns(tr.client):
            await self.check_database(tr)
        return await step(self.store, tr.client)

    def _at_once[T](self, step: Callable[..., Awaitable[T]], tr: Transaction | None = None) -> T:
        if (tr := given_or_running(tr, Transaction)) is None:
            return self.connection.run(self._step(step, None))
        must_be(tr, Transaction, "this needs the tr of a blocking db.run; in async code, await the async call")
        return self.connection.run(Step(tr.transaction.client, self._step(step, tr.transaction)))

    def _awaited[T](
        self, call: str, step: Callable[..., Awaitable[T]], tr: AsyncTransaction | None = None
    ) -> Coroutine[Any, Any, T]:
        async def schedule_call() -> T:
            return await self.connection.arun(self._step(step, None))

        if (tr := given_or_running(tr, AsyncTransaction)) is None:
            return schedule_call()
        must_be(tr, AsyncTransaction, f"{call} needs the tr of an async db.run; in blocking code, call {call[1:]}")
        return must_be_awaited(tr, f"app.{call}", self._step(step, tr))

    # The same for steps that write. A framework may put those off.
    _now, _later = _at_once, _awaited

    def _zone(self, timezone: str | tzinfo | None, cron: str | None) -> str | tzinfo:  # noqa: ARG002 - a framework has a zone for cron lines
        return "UTC" if timezone is None else timezone


async def _nothing(*_: object) -> None:
    """A framework's settings have turned kvorum off."""


def _name(name: str) -> str:
    if (size := len(must_be_name(name).encode())) > NAME_BYTES_MAX:
        msg = f"a schedule's name may have {NAME_BYTES_MAX} bytes, not {size}"
        raise ValueError(msg)
    return name


def _listing(prefix: str, after: str | None, limit: int) -> Callable[..., Awaitable[list[ScheduleInfo]]]:
    must_be(prefix, str, "prefix must be a string")
    must_be("" if after is None else after, str, "after must be the name of a schedule")
    if type(limit) is not int or not 1 <= limit <= LISTED_MAX:
        msg = f"limit must be a whole number from 1 to {LISTED_MAX}, not {limit!r}"
        raise ValueError(msg)
    return partial(stored_schedules.page, prefix=prefix, after=after, limit=limit)
