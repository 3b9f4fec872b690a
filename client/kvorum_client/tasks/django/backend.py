"""The back end of ``django.tasks``, which came with Django 6."""

from __future__ import annotations

import dataclasses
import time
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.tasks import Task, TaskContext, TaskResult, TaskResultStatus
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.base import TaskError
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist
from django.tasks.signals import task_enqueued, task_finished, task_started
from django.utils.json import normalize_json

from kvorum_client.tasks.app import options_of, signature_of
from kvorum_client.tasks.django.paths import find_task
from kvorum_client.tasks.django.site import SiteTask, site_tasks
from kvorum_client.tasks.handles import JobFailedError, JobNotFoundError
from kvorum_client.tasks.running import current_job, failure

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from kvorum_client.tasks.records import JobInfo, Options
    from kvorum_client.toolkit import Seconds

RULES: Final = ("attempts", "backoff", "final", "timeout", "limit", "keep")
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
    """Since Django 6.1, ``@task`` passes on these options of `Tasks.task`."""

    attempts: int | None = None
    backoff: Seconds | None = None
    final: type[BaseException] | tuple[type[BaseException], ...] | None = None
    timeout: Seconds | None = None
    limit: int | None = None
    keep: Seconds | None = None


class KvorumBackend(BaseTaskBackend):
    """Its ``OPTIONS`` are ``URL``, ``ON_COMMIT``, and ``DEFAULTS`` for the options of a `KvorumTask`."""

    task_class = KvorumTask
    supports_defer = supports_async_task = supports_get_result = supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        self._defaults = self.options.get("DEFAULTS", {})
        if unknown := (self.options.keys() - {"URL", "ON_COMMIT", "DEFAULTS"}) | (self._defaults.keys() - {*RULES}):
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

    def _resolve(self, path: str) -> SiteTask[..., Any] | None:
        if path not in self._known and (task := find_task(path)) is not None:
            rules = self._rules(task)
            found: SiteTask[..., Any] = SiteTask(self.app, partial(self._run, task, rules), path, rules)
            found.signature = signature_of(task.func, skip=task.takes_context)
            self._known[path] = found
        return self._known.get(path)

    def task_for(self, task: Any) -> SiteTask[..., Any]:
        """What kvorum enqueues for a task of Django."""
        self.validate_task(task)
        if (found := self._resolve(task.module_path)) is None:
            msg = f"no worker could find this task: {task.module_path} must be the Task itself, as @task makes it"
            raise InvalidTask(msg)
        found = found.using(queue=task.queue_name, priority=int(task.priority))
        if task.run_after is None:
            return found
        return found.using(at=max(task.run_after.timestamp(), 0), meta={"run_after": task.run_after.isoformat()})

    def enqueue(self, task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        """Store a job, or have the commit of the present SQL transaction store it."""

        def tell(job: JobInfo) -> None:
            task_enqueued.send(type(self), task_result=self._result(task, job))

        return self._result(task, self.task_for(task).submit(normalize_json(args), normalize_json(kwargs), tell))

    def get_result(self, result_id: str) -> Any:
        """The job with this id, as it is now."""
        try:
            job = self.app.job(str(result_id)).info()
        except JobNotFoundError:
            raise TaskResultDoesNotExist(result_id) from None
        if (task := find_task(job.task)) is None:
            msg = f"{result_id} is a job of {job.task!r}, which is no task of django.tasks here"
            raise TaskResultDoesNotExist(msg)
        return self._result(task, job)

    def _result(self, task: Any, job: JobInfo) -> Any:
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

    def _run(self, task: Any, rules: Options, /, *args: Any, **kwargs: Any) -> Any:
        """One attempt, in a worker. A receiver of its signals that raises is logged, and fails no job."""
        job = current_job()
        assert job is not None
        result = self._result(task, job)
        task_started.send_robust(type(self), task_result=result)
        try:
            context = [TaskContext(task_result=result)] * task.takes_context
            value = normalize_json(task.call(*context, *args, **kwargs))
        except BaseException as problem:
            outcome = failure(problem, final=isinstance(problem, rules.final))
            if not isinstance(problem, KeyboardInterrupt) and (outcome.final or job.attempts >= rules.attempts):
                errors = [_error(outcome.error_type, outcome.error)]
                self._finish(result, status=TaskResultStatus.FAILED, errors=errors)
            raise
        self._finish(result, status=TaskResultStatus.SUCCESSFUL, _return_value=value)
        return value

    def _finish(self, result: Any, **fields: Any) -> None:
        task_finished.send_robust(type(self), task_result=_with(result, finished_at=_time(time.time()), **fields))


def _with(frozen: Any, **fields: Any) -> Any:
    for name, value in fields.items():
        object.__setattr__(frozen, name, value)
    return frozen


def _error(kind: str | None, text: str) -> Any:
    return TaskError(exception_class_path=kind or NO_EXCEPTION, traceback=f"{text}\n")


def _time(seconds: float | None) -> datetime | None:
    return None if seconds is None else datetime.fromtimestamp(seconds, UTC if settings.USE_TZ else None)
