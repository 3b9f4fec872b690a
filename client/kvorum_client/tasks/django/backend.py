"""The back end of ``django.tasks``, which came with Django 6."""

from __future__ import annotations

import contextlib
import dataclasses
import json
from datetime import UTC, datetime
from inspect import iscoroutinefunction
from typing import TYPE_CHECKING, Any, Final

from asgiref.sync import async_to_sync, sync_to_async
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.tasks import Task, TaskContext, TaskResult, TaskResultStatus, signals
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.base import TaskError
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist
from django.tasks.signals import task_enqueued, task_finished, task_started
from django.utils.json import normalize_json

from kvorum_client.database import AsyncTransaction, TooLargeError
from kvorum_client.database.transactions.running import given_or_running
from kvorum_client.tasks._api.app import options_of, signature_of
from kvorum_client.tasks._api.handles import JobFailedError
from kvorum_client.tasks._attempt.running import current_job, stored_result
from kvorum_client.tasks._stored.records import JobInfo, JobNotFoundError
from kvorum_client.tasks._stored.store import inline
from kvorum_client.tasks.django.paths import find_task
from kvorum_client.tasks.django.site import OPTIONS, RULES, SiteTask, site_tasks
from kvorum_client.toolkit import codec_named
from kvorum_idl.clock import wall

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from kvorum_client.tasks._logging.failures import Failure
    from kvorum_client.tasks._stored.records import Options
    from kvorum_client.toolkit import Seconds

STATUS: Final = {
    "waiting": TaskResultStatus.READY,
    "delayed": TaskResultStatus.READY,
    "running": TaskResultStatus.RUNNING,
    "done": TaskResultStatus.SUCCESSFUL,
    "dead": TaskResultStatus.FAILED,
    "cancelled": TaskResultStatus.FAILED,
}
NO_EXCEPTION: Final = f"{JobFailedError.__module__}.{JobFailedError.__qualname__}"
"""The class of an error without one: a process has died, or the job was cancelled."""


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class KvorumTask(Task):
    """A Django task with the options of `Tasks.task`, which ``@task`` accepts since Django 6.1."""

    attempts: int | None = None
    backoff: Seconds | None = None
    final: type[BaseException] | tuple[type[BaseException], ...] | None = None
    timeout: Seconds | None = None
    limit: int | None = None
    keep: Seconds | None = None
    soft_timeout: Seconds | None = None


class KvorumBackend(BaseTaskBackend):
    """
    The back end for ``django.tasks``, which stores jobs in kvorum.

    Its ``OPTIONS`` are ``URL``, ``ON_COMMIT``, and ``DEFAULTS``, which holds default options for each task.
    """

    task_class = KvorumTask
    supports_defer = supports_async_task = supports_get_result = supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        self._defaults = self.options.get("DEFAULTS", {})
        if unknown := (self.options.keys() - {*OPTIONS}) | (self._defaults.keys() - {*RULES}):
            msg = f"TASKS[{alias!r}] has {', '.join(sorted(unknown))}, but its OPTIONS are URL, ON_COMMIT and DEFAULTS"
            msg += f", and DEFAULTS may have {', '.join(RULES)}"
            raise ImproperlyConfigured(msg)
        self.app = site_tasks(alias)
        self.app.resolve = self._resolve
        self._known: dict[str, SiteTask[..., Any]] = {}

    def _rules(self, task: Any) -> Options:
        """Unless the task asks for retries, an exception ends its job, as Django has it. A worker's death does not."""
        given = self._defaults | {name: each for name in RULES if (each := getattr(task, name, None)) is not None}
        if not given.keys() & {"attempts", "final"}:
            given["final"] = BaseException
        return options_of(queue=task.queue_name, priority=int(task.priority), **given)

    def validate_task(self, task: Any) -> None:
        """Raise InvalidTask if Django or kvorum refuses an option."""
        super().validate_task(task)
        try:
            self._rules(task)
        except (TypeError, ValueError) as problem:
            raise InvalidTask(str(problem)) from None
        self.app.named_queues.add(task.queue_name)

    def _resolve(self, path: str) -> SiteTask[..., Any] | None:
        if path not in self._known and (task := find_task(path)) is not None:
            self._known[path] = _Runner(self, task, self._rules(task))
        return self._known.get(path)

    def task_for(self, task: Any) -> SiteTask[..., Any]:
        """Return the kvorum task that runs a Django task, with that task's queue, priority and ``run_after``."""
        self.validate_task(task)
        if (found := self._resolve(task.module_path)) is None:
            msg = f"no worker could find this task: {task.module_path} must be the Task itself, as @task makes it"
            raise InvalidTask(msg)
        found = found.using(queue=task.queue_name, priority=int(task.priority))
        if task.run_after is None:
            return found
        return found.using(at=max(task.run_after.timestamp(), 0), meta={"run_after": task.run_after.isoformat()})

    def enqueue(self, task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        """Enqueue a job and return its ``TaskResult``. By default, an open SQL transaction must commit first."""

        def tell(job: JobInfo) -> None:
            task_enqueued.send(type(self), task_result=self.task_result(task, job))

        return self.task_result(task, self.task_for(task).submit(self.plain(args), self.plain(kwargs), tell))

    async def aenqueue(self, task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        """Async version of `enqueue`. Django would call that in a thread, which can't join an async transaction."""
        if not isinstance(tr := given_or_running(None), AsyncTransaction):
            return await super().aenqueue(task, args, kwargs)
        result = self.task_result(task, await self.task_for(task).submit_in(tr, self.plain(args), self.plain(kwargs)))
        await task_enqueued.asend(type(self), task_result=result)
        return result

    def plain(self, value: Any) -> Any:
        """Django allows numbers as the keys of a dict, and leaves it to JSON to make strings of them."""
        value = normalize_json(value)
        return json.loads(json.dumps(value)) if self.app.store.codec is codec_named("json") else value

    def get_result(self, result_id: str) -> Any:
        """Return the current ``TaskResult`` of the job with this id, or raise TaskResultDoesNotExist."""
        try:
            job = self.app.job(str(result_id)).info()
        except JobNotFoundError:
            raise TaskResultDoesNotExist(result_id) from None
        if (task := find_task(job.task)) is None:
            msg = f"{result_id} is a job of {job.task!r}, which is no task of django.tasks here"
            raise TaskResultDoesNotExist(msg)
        return self.task_result(task, job)

    def task_result(self, task: Any, job: JobInfo) -> Any:
        """The ``TaskResult`` that Django shows for a job."""
        run_after = datetime.fromisoformat(job.meta["run_after"]) if "run_after" in job.meta else None
        # `using` would refuse a queue that the settings have lost since.
        task = _with(task.using(), backend=self.alias, queue_name=job.queue, priority=job.priority, run_after=run_after)
        errors = [] if job.error is None else [_error(job.error_type, job.error)]
        errors += [_error(None, "the job was cancelled")] * (job.state == "cancelled")
        args, kwargs = job.arguments
        result = TaskResult(
            task=task,
            id=job.id,
            status=STATUS[job.state],
            enqueued_at=_time(job.enqueued_at),
            started_at=_time(job.started_at if job.attempts else None),
            last_attempted_at=_time(job.started_at if job.attempts else None),
            finished_at=_time(job.finished_at),
            args=args,
            kwargs=kwargs,
            backend=self.alias,
            errors=errors,
            worker_ids=[job.worker] * job.attempts,  # Django counts the attempts by it
        )
        return _with(result, _return_value=job.result)


class _Runner(SiteTask[..., Any]):
    """Runs a task of Django, and sends its signals. A receiver that raises is logged, and fails no job."""

    to_sync = staticmethod(async_to_sync)
    """For `EagerWorker.run`: with it, the ORM of an async task works inside the SQL transaction of a test."""

    def __init__(self, backend: KvorumBackend, task: Any, rules: Options) -> None:
        self._backend, self._task = backend, task
        super().__init__(
            backend.app, self._arun if iscoroutinefunction(task.func) else self._run, task.module_path, rules
        )
        self.signature = signature_of(task.func, skip=task.takes_context)

    def _run(self, /, *args: Any, **kwargs: Any) -> Any:
        result = self._start()
        return self._succeed(result, self._task.call(*self._context(result), *args, **kwargs))

    async def _arun(self, /, *args: Any, **kwargs: Any) -> Any:
        result = await sync_to_async(self._start)()
        value = await self._task.acall(*self._context(result), *args, **kwargs)
        return await sync_to_async(self._succeed)(result, value)

    def _context(self, result: Any) -> list[Any]:
        return [TaskContext(task_result=result)] * self._task.takes_context

    def _start(self) -> Any:
        job = current_job()
        assert job is not None
        result = self._backend.task_result(self._task, job)
        task_started.send_robust(type(self._backend), task_result=result)
        return result

    def _succeed(self, result: Any, value: Any) -> Any:
        value = self._backend.plain(value)
        with contextlib.suppress(TypeError, ValueError, TooLargeError):
            stored_result(self.app.store.codec, value)
            # A value that cannot be stored fails the job once it is returned, and `send_failed` tells of that.
            self._finish(result, status=TaskResultStatus.SUCCESSFUL, _return_value=value)
        return value

    def send_failed(self, failure: Failure) -> bool:
        """See `SiteTask.send_failed`. Django's own receiver logs the exception that is being handled."""
        record, problem, frames = failure.record, failure.problem, failure.problem.__traceback__
        arguments = inline(record, "arguments") or self.app.job(record["id"]).info().stored_arguments
        result = self._backend.task_result(self._task, JobInfo(record, self.app.store.codec, arguments))
        errors = [_error(failure.outcome.error_type, failure.outcome.error)]
        try:
            raise problem
        except BaseException:  # noqa: BLE001 - as above
            problem.__traceback__ = frames
            answers = self._finish(result, status=TaskResultStatus.FAILED, errors=errors)
        return any(receiver.__module__ == signals.__name__ for receiver, _ in answers)

    def _finish(self, result: Any, **fields: Any) -> Any:
        result = _with(result, finished_at=_time(wall()), **fields)
        return task_finished.send_robust(type(self._backend), task_result=result)


def _with(frozen: Any, **fields: Any) -> Any:
    for name, value in fields.items():
        object.__setattr__(frozen, name, value)
    return frozen


def _error(kind: str | None, text: str) -> Any:
    return TaskError(exception_class_path=kind or NO_EXCEPTION, traceback=f"{text}\n")


def _time(seconds: float | None) -> datetime | None:
    return None if seconds is None else datetime.fromtimestamp(seconds, UTC if settings.USE_TZ else None)
