"""`Tasks` and `Task`: a program's functions as tasks, and how their jobs are enqueued."""

from __future__ import annotations

import copy
import functools
import inspect
import json
import logging
import weakref
from datetime import datetime
from numbers import Integral, Real
from typing import TYPE_CHECKING, Any, Concatenate, Final, Protocol, Self, cast, overload

from kvorum_client._base.pickling import refuses_plain_pickle
from kvorum_client._jobs import job_clock
from kvorum_client._jobs.rules import KEY_BYTES_MAX, must_be_name
from kvorum_client.backends.connection import Connection, Source
from kvorum_client.database import AsyncDatabase, AsyncTransaction, Database, Subspace, Transaction, transactional
from kvorum_client.database.transactions.pending import Step
from kvorum_client.database.transactions.running import WAY_OUT, given_or_running
from kvorum_client.database.values.codecs import check_dict_keys
from kvorum_client.recipes.checks import must_be, signature
from kvorum_client.tasks._api.handles import JobHandle, TaskQueue
from kvorum_client.tasks._api.hooks import Hooks, must_take, with_job
from kvorum_client.tasks._api.naming import former_name_of, name_of
from kvorum_client.tasks._api.schedule_calls import ScheduleCalls
from kvorum_client.tasks._logging import failures, scopes
from kvorum_client.tasks._stored import joins, schema
from kvorum_client.tasks._stored.records import KEEP_S, Options, current
from kvorum_client.tasks._stored.schedules import Schedule
from kvorum_client.tasks._stored.store import ANY_RUNNING, COMMON, Store
from kvorum_client.toolkit import (
    KEY_TTL,
    check_url,
    codec_named,
    current_task,
    encode_value,
    monotonic,
    must_be_awaited,
    seconds_of,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
    from contextlib import AbstractAsyncContextManager, AbstractContextManager
    from contextvars import ContextVar
    from datetime import tzinfo

    from kvorum_client import Transaction as ByteTransaction
    from kvorum_client.tasks._stored.records import JobInfo, Record, WorkerInfo
    from kvorum_client.toolkit import Key, Seconds


PRIORITY_MAX: Final = 100
LIMIT_MAX: Final = 1000
_STORED: Final = ("queue", "priority", "key", "meta", "timeout")
_PLAIN_CODECS: Final = {type(codec_named(name)): name for name in ("str", "bytes")}
_STAYS_HERE: Final = refuses_plain_pickle(
    "a Tasks app cannot be pickled or passed to another process, nor can its tasks, job handles and queues: "
    "import the app in that process, and pass task.name to app.named, job.id to app.job, or queue.name to app.queue"
)

log: Final = logging.getLogger("kvorum")


class Task[**P, R]:
    """A function that workers run in the background. ``@app.task`` creates one, and `enqueue` adds a job for it."""

    def __init__(self, app: Tasks, function: Callable[..., Any], name: str, options: Options) -> None:
        given: object = function
        if not callable(given) or inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            msg = f"a task is a function that returns, not {function!r}; give options by name, as in task(name=...)"
            raise TypeError(msg)
        self.app = app  # first, so that a pickler gets the app's advice
        functools.update_wrapper(self, function, updated=())
        self.function, self.name, self.options = function, must_be_name(name), options
        self.is_async = inspect.iscoroutinefunction(function)
        first = next(iter(signature(function).parameters), None)
        if first in {"self", "cls"}:
            msg = f"no job can give {first} to {name}: make it a plain function; kvorum.current_job() has its job"
            raise TypeError(msg)
        self.takes_tr = first == "tr"
        self.signature = signature_of(function, skip=self.takes_tr)
        """The signature that a job's arguments must fit: that of the function, without ``tr``."""
        self._using: dict[str, Any] = {}
        self._plain = function

    def __repr__(self) -> str:
        return f"Task({self.name!r})"

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """Call the function directly in this process, without enqueuing a job. With ``tr``, it is `transactional`."""
        if self._using:
            msg = f"this would call {self.name} now, without its options: write using(...).enqueue(...)"
            raise TypeError(msg)
        tr = args[0] if args else kwargs.get("tr")
        is_joined = self.takes_tr and isinstance(tr, Transaction | AsyncTransaction | Database | AsyncDatabase)
        function: Callable[..., Any] = transactional(self._plain) if is_joined else self._plain
        return function(*args, **kwargs)

    def using(
        self,
        *,
        tr: Transaction | AsyncTransaction | None = None,
        delay: Seconds | None = None,
        at: datetime | float | None = None,
        key: Key = None,
        priority: int | None = None,
        queue: str | None = None,
        meta: Mapping[str, Any] | None = None,
        after: Iterable[JobHandle[Any] | str] | None = None,
        expires: Seconds | datetime | None = None,
        timeout: Seconds | None = None,
        rerun: bool | None = None,
    ) -> Self:
        """
        Return a copy of the task that enqueues its jobs with these options.

        Args:
            tr: The job is enqueued if and when this transaction commits. By default it is the running one, if any.
            delay: Seconds before the job may run. A negative delay counts as 0.
            at: The earliest time at which the job may run: a datetime with a time zone, or a Unix timestamp.
            key: A deduplication key. While a job of this task with this key waits, enqueuing returns that job and adds
                none. While it runs, enqueuing adds one successor, which further calls return.
                A job with another ``after`` is no duplicate, and becomes a successor too.
            priority: The job's priority, overriding the task's.
            queue: The name of the job's queue, overriding the task's.
            meta: A small JSON object, stored as `JobInfo.meta`.
            after: Jobs, or their ids, that must succeed first. The task finds their results in `JobInfo.results`,
                through `current_job`.
            expires: The deadline for the job to start: seconds after the enqueue, or a datetime with a time zone.
            timeout: Seconds after which an attempt is stopped, overriding the task's timeout.
            rerun: With ``key``. If False, no job gets a successor, unless it enqueues one itself.
        """
        given: dict[str, tuple[Any, Callable[[Any], object]]] = {
            "at": (at, _moment),
            "delay": (delay, lambda delay: _seconds("delay", max(seconds_of("delay", delay), 0))),
            "key": (key, lambda key: _short("key", Subspace().pack(key)).hex()),
            "priority": (priority, lambda priority: _whole("priority", priority, -PRIORITY_MAX, PRIORITY_MAX)),
            "queue": (queue, must_be_name),
            "after": (after, _ids),
            "expires": (expires, _expiry),
            "timeout": (timeout, lambda own: options_of(timeout=own, soft_timeout=self.options.soft_timeout).timeout),
            "meta": (meta, lambda meta: _meta(dict(meta))),
        }
        checked = {name: check(value) for name, (value, check) in given.items() if value is not None}
        if tr is not None:
            checked["tr"] = tr
        if rerun is not None:
            checked["rerun"] = rerun
            if rerun and key is None and "key" not in self._using:
                msg = "rerun needs a key, as in using(key=7, rerun=True)"
                raise ValueError(msg)
        other = copy.copy(self)
        other._using = using = self._using | checked  # noqa: SLF001 - a copy
        if "delay" in using and "at" in using:
            msg = "give delay or at, not both"
            raise ValueError(msg)
        return other

    def job_for(self, args: Sequence[Any], kwargs: Mapping[str, Any], codec: Any) -> tuple[Record, bytes]:
        """Return the record and the encoded arguments of a new job. Raises TypeError if the arguments do not fit."""
        self.check(args, kwargs)
        _must_hold_jobs(codec)
        using: dict[str, Any] = {"queue": self.options.queue, "priority": self.options.priority, **self._using}
        now = job_clock.wall()
        due = max(using.get("at", 0), now + using.get("delay", 0))
        fields = cast("Record", {name: using[name] for name in _STORED if name in using})
        fields |= {"task": self.name, "state": "delayed" if due > now else "waiting", "enqueued": now, "due": due}
        fields |= {"lane": self.name if self.options.limit else COMMON, "keep": self.options.keep}
        if using.get("after"):
            fields |= {"after": using["after"], "lane": self.name + joins.LANE}
        if (expires := using.get("expires", self.options.expires)) is not None:
            fields["expires"] = expires.timestamp() if isinstance(expires, datetime) else now + expires
            fields["lane"] = self.name + joins.LANE
        if "key" in fields:
            fields |= _behind(using)
        fields |= self.app._carried()  # noqa: SLF001 - of this module
        return fields, encode_value(codec, self.name, [list(args), dict(kwargs)])

    def check(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> None:
        """Raise TypeError if the function cannot take these arguments."""
        try:
            self.signature.bind(*args, **kwargs)
        except TypeError as problem:
            msg = f"the arguments do not fit the task {self.name}{self.signature}: {problem}"
            for name in (kwargs.keys() - self.signature.parameters) & inspect.signature(self.using).parameters.keys():
                msg += f"; as an option, it is using({name}=...).enqueue(...)"
            raise TypeError(msg) from None

    async def _put(self, job: tuple[Record, bytes], tr: AsyncTransaction | None) -> JobHandle[R]:
        store, client = self.app.store, self.app.connection.db.client

        async def put(own: ByteTransaction) -> tuple[str, ByteTransaction]:
            return await store.put(own, *job), own

        if tr is None:
            job_id, own = await client.run(put)
            handle: JobHandle[R] = JobHandle(self.app, job_id)
            is_plain = job[0].keys().isdisjoint(("key", "after", "expires"))  # so it is new, and unfinished
            if own.committed_version and is_plain:
                handle._enqueued = store, own.committed_version, monotonic()  # noqa: SLF001 - of this package
            return handle
        if not client.owns(tr.client):
            await self.app.check_database(tr)
        return JobHandle(self.app, await store.put(tr.client, *job))

    def enqueue(self, *args: P.args, **kwargs: P.kwargs) -> JobHandle[R]:
        """
        Enqueue a job that calls the task with these arguments on a worker, and return the job's handle.

        The handle's ``result()`` waits for the result. For a delay, a priority or a transaction, see `using`.
        """
        job = self.job_for(args, kwargs, self.app.store.codec)
        return self._enqueue(job, given_or_running(self._using.get("tr"), Transaction))

    def _enqueue(self, job: tuple[Record, bytes], tr: Transaction | None) -> JobHandle[R]:
        if tr is None:
            return self.app.connection.run(self._put(job, None))
        must_be(tr, Transaction, "enqueue needs the tr of a blocking db.run; in async code, await aenqueue")
        return self.app.connection.run(Step(tr.transaction.client, self._put(job, tr.transaction)))

    @inspect.markcoroutinefunction
    def aenqueue(self, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, JobHandle[R]]:
        """
        Enqueue a job and return its handle. Async version of `enqueue`.

        A transaction that this call joins does not commit unless the call is awaited.
        """
        job = self.job_for(args, kwargs, self.app.store.codec)
        tr = given_or_running(self._using.get("tr"), AsyncTransaction)

        async def aenqueue() -> JobHandle[R]:  # Python's warning of a forgotten await names it
            return await self.app.connection.arun(self._put(job, None))

        if tr is None:
            return aenqueue()
        must_be(tr, AsyncTransaction, "aenqueue needs the tr of an async db.run; in blocking code, call enqueue")
        return must_be_awaited(
            tr, "task.using(tr=tr).aenqueue" if "tr" in self._using else "task.aenqueue", self._put(job, tr)
        )


class Decorator(Protocol):
    """What `Tasks.task` is: a job has the function's arguments without ``tr``, and its awaited result."""

    @overload
    def __call__[**P, R](
        self, function: Callable[Concatenate[AsyncTransaction, P], Coroutine[Any, Any, R]], /
    ) -> Task[P, R]: ...
    @overload
    def __call__[R, **P](self, function: Callable[Concatenate[Transaction, P], R], /) -> Task[P, R]: ...
    @overload
    def __call__[**P, R](self, function: Callable[P, Coroutine[Any, Any, R]], /) -> Task[P, R]: ...
    @overload
    def __call__[**P, R](self, function: Callable[P, R], /) -> Task[P, R]: ...
    @overload
    def __call__(
        self,
        *,
        name: str | None = None,
        queue: str = "default",
        priority: int = 0,
        attempts: int = 5,
        backoff: Seconds = 1.0,
        final: type[BaseException] | tuple[type[BaseException], ...] = (),
        timeout: Seconds | None = None,
        soft_timeout: Seconds | None = None,
        limit: int | None = None,
        keep: Seconds = KEEP_S,
        expires: Seconds | None = None,
    ) -> Decorator: ...


class Tasks(ScheduleCalls):
    """
    A task application: the registry of a program's tasks and schedules, and their database.

    ```python
    app = kvorum.Tasks("kvorum://localhost/shop")

    @app.task
    def add(a: int, b: int) -> int:
        return a + b

    add.enqueue(1, 2).result()
    ```

    Args:
        source: A database, or a URL, which is opened at the first use. By default the URL in KVORUM_URL.
    """

    task_class: type[Task[..., Any]] = Task
    """The class of the tasks that `task` creates. A framework integration may replace it."""

    def __init__(self, source: Source = None) -> None:
        if not isinstance(source, Database | AsyncDatabase | None):
            must_be(source, str, "Tasks needs a URL or a database")
            check_url(source)
        self.connection = Connection(source)
        self.tasks: dict[str, Task[..., Any]] = {}
        self.schedules: dict[str, Schedule] = {}
        self.around: list[
            Callable[[JobInfo], AbstractContextManager[object] | AbstractAsyncContextManager[object]]
        ] = []
        """
        Middleware: functions that take a job and return a context manager, inside which each attempt runs.

        The first is the outermost. The context managers see the task's exceptions.
        """
        self.resolve: Callable[[str], Task[..., Any] | None] = lambda _: None
        """A function that looks up an unregistered task by name. If it returns None, other workers get the jobs."""
        self.hooks = Hooks(self.tasks)
        self.former_names: dict[str, str] = {}
        """The present name for each default name that an earlier release gave otherwise in this process."""
        self._store: tuple[AsyncDatabase, Store] | None = None
        self._scheduled: dict[str, object] = {}
        self._probe = job_clock.new_id()
        self._checked: weakref.WeakSet[object] = weakref.WeakSet()

    def __getstate__(self) -> dict[str, Any]:
        return {"_stays_here": _STAYS_HERE} | vars(self)

    @property
    def db(self) -> Database:
        """The blocking `Database` that holds the jobs. The program may use it for its own keys and transactions."""
        return self.connection.blocking

    @property
    def store(self) -> Store:
        """The storage layer that reads and writes the jobs."""
        db, known = self.connection.db, self._store
        if known is None or known[0] is not db:
            known = self._store = db, Store(db.space, db.codec, self.hooks.stamp)
        return known[1]

    def _carried(self) -> Record:
        """The context and the trace that a new job takes along."""
        return self.hooks.capture() | scopes.present_trace()

    def _task(self, function: Any = None, /, *, name: str | None = None, **options: Any) -> Any:
        """
        Register a function as a task: ``@app.task``, or ``@app.task(attempts=3)``.

        Args:
            function: A plain or async function. If its first parameter is ``tr``, it gets a transaction that commits
                together with the job's completion.
            name: The name of the task; by default the function's module and name.
            **options: The task's options, with times in seconds:

                - ``queue="default"``, and ``priority=0`` from -100 to 100
                - ``attempts=5`` at most, and ``backoff=1``, the delay before the second attempt
                - ``final``: exception classes that are not retried
                - ``timeout`` stops an attempt, and ``soft_timeout`` raises an exception inside the attempt
                - ``limit``: how many jobs of the task may run at once, across all workers
                - ``expires``: the time within which a job must start
                - ``keep=86400``: how long a result is kept
        """
        rules = options_of(**options)
        if function is None:
            return functools.partial(self._task, name=name, **options)
        task = self.task_class(self, function, name or name_of(function), rules)
        known = self.tasks.get(task.name)
        if task.name in self.hooks.failures or (known is not None and not _is_reloaded(known.function, function)):
            msg = f"there is a task {task.name!r} already: give one of them another name, as in task(name=...)"
            raise ValueError(msg)
        self.tasks[task.name] = task
        if not name:
            self._keep_former_name(function, task.name)
        return task

    def _keep_former_name(self, function: Any, name: str) -> None:
        """A worker that was started like this process has run the jobs of that name, and goes on doing so."""
        if (former := former_name_of(function)) != name:
            self.former_names[former] = name

    @functools.cached_property
    def task(self) -> Decorator:
        """Register a function as a task: ``@app.task(attempts=3)`` or ``@app.task``. See ``help(app.task)``."""
        return self._task

    def on_process_start[F: Callable[..., Any]](self, hook: F) -> F:
        """
        Decorate a function to be called in each process that runs jobs, before the first job.

        Start hooks run in the order of their definition, but async hooks run after all blocking hooks. A hook may use
        `db` and enqueue jobs.

        If a hook raises, or takes ten minutes, the process ends. The job that waited for the process fails an attempt
        with the hook's exception. The next attempt gets a new process.
        """
        must_take(hook, "on_process_start")
        self.hooks.starts.append(hook)
        return hook

    def on_process_stop[F: Callable[..., Any]](self, hook: F) -> F:
        """
        Decorate a function to be called in each process that runs jobs, when it stops without being killed.

        Stop hooks run in the reverse order of their definition, but async hooks run before all blocking hooks. A hook
        may use `db` and enqueue jobs.

        If a hook raises, the error is logged, and the other hooks run. After five seconds the process is killed.
        """
        must_take(hook, "on_process_stop")
        self.hooks.stops.append(hook)
        return hook

    def on_failure(
        self, hook: Any = None, /, *, name: str | None = None, attempts: int = 5, timeout: Seconds | None = 60
    ) -> Any:
        """
        Decorate a function to be called for each job that fails for good and becomes a dead letter.

        The hook runs as a job of its own, as ``hook(job)`` or ``hook(tr, job)``.

        The commit that ends the failed job also enqueues the hook's job. ``attempts``, ``timeout`` and ``name`` are the
        options of the hook's task. The hook may be an ``async def``, use `db` and enqueue jobs.

        The hook gets the job as it is when the hook runs, with the error as text. A job that was purged meanwhile is
        skipped. If a job is retried and dies again, the hook is called again.

        The hook is also called for a job that has expired, or that waited for a cancelled job. ``job.state`` is then
        ``cancelled``, and ``job.error`` says why. Such a job is kept for at least a day, so that the hook finds it.

        A job that was enqueued by name may be cancelled by a program that lacks its task. That job gets the hooks of
        the worker that last started on its queue.
        """
        rules = options_of(attempts=attempts, timeout=timeout)
        if hook is None:
            return functools.partial(self.on_failure, name=name, attempts=attempts, timeout=timeout)
        task = self.task_class(self, with_job(self.job, hook), name or name_of(hook), rules)
        known = self.tasks.get(task.name) or self.hooks.failures.get(task.name)
        if known is not None and (task.name in self.tasks or not _is_reloaded(known.function, hook)):
            msg = f"there is a task or hook {task.name!r} already: give it another name, as in on_failure(name=...)"
            raise ValueError(msg)
        self.hooks.failures[task.name] = task
        if not name:
            self._keep_former_name(hook, task.name)
        return hook

    def carry(
        self,
        source: ContextVar[Any] | Callable[[], Mapping[str, Any]],
        bind: Callable[..., AbstractContextManager[Any]] | None = None,
    ) -> None:
        """
        Propagate context from the code that enqueues a job to the task that runs it.

        Pass a `ContextVar`, or two functions. With functions, ``source()`` returns a dict at the enqueue, and each
        attempt runs inside ``with bind(**that_dict)``.

        The values are set before the hooks of ``around`` run. They pass on to the jobs that the job enqueues, and to
        its failure hooks.

        All values share one dict, `JobInfo.context`. Enqueuing raises TypeError if JSON would change a value, as it
        would a UUID, a set or a tuple. If ``source()`` raises, the error is logged, and the job is enqueued without
        that function's values.
        """
        self.hooks.carry(source, bind)

    def named(self, name: str) -> Task[..., Any]:
        """
        Return a task by name, for enqueuing.

        If the task is not registered here, only the worker checks arguments.

        The job follows the worker's options for the task, such as ``attempts``, ``timeout``, ``limit`` and ``keep``.
        Give a queue or a priority with `Task.using`. A job with a misspelt name waits, and the workers warn of it.

        If the task is registered here, that task is returned.
        """

        def elsewhere(*_args: Any, **_kwargs: Any) -> None:
            msg = f"this program has only the name of the task {name}: call enqueue"
            raise TypeError(msg)

        if (known := self.tasks.get(must_be_name(name))) is None:
            _short("task name", name.encode())  # a worker that lacks the task puts the name into a key
        return known or self.task_class(self, elsewhere, name, Options())

    def find(self, name: str) -> Task[..., Any] | None:
        """Return the task of this name, or None if this program does not have it."""
        return self._registered(name) or self._registered(self.former_names.get(name, name)) or self.resolve(name)

    def _registered(self, name: str) -> Task[..., Any] | None:
        return self.tasks.get(name) or self.hooks.failures.get(name)

    def schedule(
        self,
        name: str,
        task: Task[..., Any],
        *,
        cron: str | None = None,
        every: Seconds | None = None,
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
        timezone: str | tzinfo | None = None,
        overlap: bool = False,
    ) -> None:
        """
        Declare a periodic task: workers enqueue a job for ``task`` by a ``cron`` line, or ``every`` so many seconds.

        Call this in a module that the workers import. Anywhere else, such as in a view, call `set_schedule`. The
        workers of the task's queue do the enqueuing. They skip a due time while the previous job is unfinished, unless
        ``overlap`` is set. A cron line without ``timezone`` is in UTC, or on Django in ``TIME_ZONE``.
        """
        found = self._rule_of(name, task, cron=cron, every=every, args=args, kwargs=kwargs, overlap=overlap)
        if found is None:
            return
        (task, when), timezone = found, self._zone(timezone, cron)
        queue = task._using.get("queue", task.options.queue)  # noqa: SLF001 - of this module
        given = task.name, queue, when, timezone, repr((args, kwargs or {}))
        if must_be_name(name) in self.schedules and self._scheduled.get(name) != given:
            msg = f"there is a schedule {name!r} already: give one of them another name"
            raise ValueError(msg)
        schedule = Schedule(name, task, queue, (args, kwargs or {}), when, timezone)
        if name not in self.schedules and failures.served is self:
            text = "schedule %r comes too late to run: call app.schedule in a module that workers import at start"
            text += ", or else app.set_schedule"
            log.warning(text, name, stacklevel=2)
        self.schedules[name] = schedule
        self._scheduled[name] = given

    def _rule_of(self, name: str, task: Any, **given: Any) -> tuple[Task[..., Any], str | float] | None:
        """Check a schedule; returns its task, and its cron line or interval. A framework returns None to ignore it."""
        must_be(task, Task, "a schedule needs a function with @app.task")
        using = task._using  # noqa: SLF001 - of this module
        _must_be_repeatable(using)
        expires, delay = using.get("expires", task.options.expires), using.get("delay", 0)
        if expires is not None and expires <= delay:
            msg = f"the schedule would never run: its jobs expire after {expires:g} s, with a delay of {delay:g} s"
            raise ValueError(msg)
        args, cron, every = given["args"], given["cron"], given["every"]
        if not isinstance(args, list | tuple):
            msg = f"args must be a list or a tuple, not {type(args).__name__}"
            raise TypeError(msg)
        if not hasattr(kwargs := given["kwargs"] or {}, "keys"):
            msg = f"kwargs must be a dict, not {type(kwargs).__name__}"
            raise TypeError(msg)
        task.check(args, kwargs)
        if (cron is None) == (every is None):
            msg = "a schedule needs either cron or every"
            raise ValueError(msg)
        when = cron if cron is not None else _seconds("every", every, least=0.1)
        return task if given["overlap"] else task.using(key=("kvorum.schedule", name)), when

    def job(self, job_id: str) -> JobHandle[Any]:
        """Return a handle for the job with this id, without checking that the job exists."""
        must_be(job_id, str, "this needs job.id, which is a string")
        return JobHandle(self, job_id)

    def queue(self, name: str = "default") -> TaskQueue:
        """Return a handle for the queue of this name, to inspect, pause or purge it."""
        return TaskQueue(self, must_be_name(name))

    async def _workers(self) -> list[WorkerInfo]:
        return [each for each in await self.connection.db.client.run(self.store.workers) if each.alive]

    def workers(self) -> list[WorkerInfo]:
        """
        Return the live workers, whose leases have not expired. The oldest comes first.

        A killed worker stays in the list until its lease expires.
        """
        return self.connection.run(self._workers())

    async def aworkers(self) -> list[WorkerInfo]:
        """Return the live workers, whose leases have not expired. Async version of `workers`."""
        return await self.connection.arun(self._workers())

    async def check_database(self, tr: AsyncTransaction) -> None:
        """Raise ValueError if a transaction belongs to another database than the tasks, where a job would be lost."""
        key = schema.PROBE.key(self.store.space, self._probe)
        if tr.client not in self._checked and await tr.client.ttl_many([key]) == [None]:
            write = self.connection.db.client.set(key, b"true", ttl_s=3600)
            await (write if current_task() is None else self.connection.arun(write))
            if await tr.client.ttl_many([key]) == [None]:
                msg = f"the transaction is of another database than the tasks; {WAY_OUT}"
                raise ValueError(msg)
        self._checked.add(tr.client)


def options_of(**given: Any) -> Options:
    """The options of `Tasks.task`, checked."""
    if unknown := sorted(given.keys() - (known := inspect.signature(Options).parameters)):
        msg = f"a task has no option {', '.join(unknown)}, but name, {', '.join(known)}"
        raise TypeError(msg)
    raw = Options(**given)
    final = given.get("final", ())
    final = final if isinstance(final, tuple | list) else (final,)
    if not all(isinstance(each, type) and issubclass(each, BaseException) for each in final):
        msg = f"final must be classes of exceptions, not {raw.final!r}"
        raise TypeError(msg)
    soft = None if raw.soft_timeout is None else _seconds("soft_timeout", raw.soft_timeout, least=0.001)
    if soft and raw.timeout is not None and soft >= _seconds("timeout", raw.timeout):
        msg = f"soft_timeout must be less than timeout, which stops the task: {raw.soft_timeout} is not"
        raise ValueError(msg)
    return Options(
        must_be_name(raw.queue),
        _whole("priority", raw.priority, -PRIORITY_MAX, PRIORITY_MAX),
        _whole("attempts", raw.attempts, 1, 10**9),
        _seconds("backoff", raw.backoff),
        tuple(final),
        None if raw.timeout is None else _seconds("timeout", raw.timeout, least=0.001),
        None if raw.limit is None else _whole("limit", raw.limit, 1, LIMIT_MAX),
        _seconds("keep", raw.keep, least=1),
        soft_timeout=soft,
        expires=None if raw.expires is None else _seconds("expires", raw.expires, least=0.001),
    )


def signature_of(function: Callable[..., Any], *, skip: bool) -> inspect.Signature:
    """A decorator may supply arguments, so its wrapper counts. With ``skip``, the worker supplies the first."""
    parameters = [*signature(function, follow_wrapped=not inspect.isfunction(function)).parameters.values()]
    if skip and parameters and parameters[0].kind is not inspect.Parameter.VAR_POSITIONAL:
        del parameters[0]
    return inspect.Signature(parameters)


def _is_reloaded(old: Any, new: Any) -> bool:
    """
    Whether a module was run again: it was reloaded, or it is a script that was imported under its own name too.

    Within one module, lambdas, closures, partials and bound methods share their names with others.
    """
    name = name_of(new)
    is_imported_script = getattr(old, "__module__", None) != getattr(new, "__module__", None)
    is_unique = "<" not in name and hasattr(new, "__qualname__") and not inspect.ismethod(new)
    return name == name_of(old) and (is_imported_script or is_unique)


def _whole(name: str, given: Any, least: int, most: int) -> int:
    if isinstance(given, bool) or not isinstance(given, Integral) or not least <= int(given) <= most:
        msg = f"{name} must be a whole number from {least} to {most}, not {given!r}"
        raise ValueError(msg)
    return int(given)


def _seconds(name: str, given: Any, least: float = 0, most: float = KEY_TTL[1]) -> float:
    if not least <= (seconds := seconds_of(name, given)) <= most:
        msg = f"{name} must be from {least:g} s to ten years, not {given!r}"
        raise ValueError(msg)
    return seconds


def _behind(using: Mapping[str, Any]) -> Record:
    """The job that may hand its key on to a new one."""
    if using.get("rerun", True):
        return {"behind": ANY_RUNNING}
    return {} if (caller := current.get()) is None else {"behind": caller.id}


def _must_be_repeatable(using: Mapping[str, Any]) -> None:
    for name in filter(using.get, ("after", "rerun")):
        msg = f"using({name}=...) is for one job, not for a schedule"
        raise ValueError(msg)
    if isinstance(using.get("expires"), datetime):
        msg = "a datetime as expires is for one job, not for a schedule: give seconds"
        raise ValueError(msg)  # noqa: TRY004 - as for the other options of one job


def _must_hold_jobs(codec: Any) -> None:
    if name := _PLAIN_CODECS.get(type(codec)):
        msg = f"jobs cannot be stored as values={name}: give Tasks the same URL without that option"
        raise TypeError(msg + f", and read your own keys through app.db.with_codec({name!r})")


def _moment(at: object) -> float:
    if isinstance(at, datetime) and at.utcoffset() is None:
        msg = f"at needs a time zone, as in datetime.now(UTC); {at} has none"
        raise ValueError(msg)
    if not isinstance(at, datetime | Real):
        msg = f"at must be a datetime with a time zone, or seconds since 1970, not {type(at).__name__}"
        raise TypeError(msg + "; datetime.fromisoformat reads text" * isinstance(at, str))
    return _seconds("at", at.timestamp() if isinstance(at, datetime) else at, most=job_clock.wall() + KEY_TTL[1])


def _ids(after: Any) -> list[str]:
    is_many = hasattr(after, "__iter__") and not isinstance(after, str | bytes)
    ids: list[Any] = [each.id if isinstance(each, JobHandle) else each for each in after] if is_many else [None]
    if not all(isinstance(each, str) and 0 < len(each) <= KEY_BYTES_MAX for each in ids):
        msg = f"after needs a list of jobs or of their ids, as in after=[job], not {after!r:.200}"
        raise TypeError(msg)
    if len(ids) > joins.AFTER_MAX:
        msg = f"a job may wait for {joins.AFTER_MAX} others, not {len(ids)}: let jobs in between wait for a part each"
        raise ValueError(msg)
    return ids


def _expiry(expires: Any) -> datetime | float:
    if not isinstance(expires, datetime):
        return _seconds("expires", expires, least=0.001)
    if expires.utcoffset() is None:
        msg = f"expires needs a time zone, as in datetime.now(UTC); {expires} has none"
        raise ValueError(msg)
    return expires


def _meta(meta: dict[str, Any]) -> Any:
    packed = _short("meta", json.dumps(meta, skipkeys=True).encode())
    check_dict_keys(meta)  # also refuses the skipped ones
    return json.loads(packed)


def _short(name: str, packed: bytes) -> bytes:
    if len(packed) > KEY_BYTES_MAX:
        msg = f"a job's {name} may have {KEY_BYTES_MAX} bytes, not {len(packed)}"
        raise ValueError(msg)
    return packed
