"""The `Tasks` of a Django site: set up by ``settings.TASKS``, and careful with SQL connections and transactions."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import inspect
import logging
import weakref
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any, Final

from asgiref.sync import sync_to_async
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed

from kvorum_client._jobs.job_clock import new_id
from kvorum_client.backends.connection import Connection
from kvorum_client.database import AsyncTransaction, TooLargeError, Transaction
from kvorum_client.database.transactions.running import WAY_OUT, given_or_running
from kvorum_client.tasks import at_once
from kvorum_client.tasks._api.app import Task, Tasks
from kvorum_client.tasks._stored.records import JobInfo, current
from kvorum_client.tasks.django import sql
from kvorum_client.tasks.django.changes import Change
from kvorum_client.toolkit import check_url, must_be_awaited

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
    from datetime import tzinfo

    from kvorum_client.tasks._api.handles import JobHandle
    from kvorum_client.tasks._logging.failures import Failure
    from kvorum_client.tasks._stored.records import Options, Record


ARGUMENTS_BYTES_MAX: Final = 4 * 1024 * 1024
"""The nodes would refuse more, but only after the SQL commit."""
OPTIONS: Final = ("URL", "ON_COMMIT", "DEFAULTS")
RULES: Final = ("attempts", "backoff", "final", "timeout", "soft_timeout", "limit", "keep")
"""What ``DEFAULTS`` may have."""

log: Final = logging.getLogger("kvorum")

_reports: Final = ThreadPoolExecutor(1, "kvorum reports")
"""Receivers and ``mail_admins`` block, and may use the ORM, so they must not run on an event loop."""

_keyed: Final = weakref.WeakValueDictionary[str, JobInfo]()
"""Jobs with a key, by the id that they have before the SQL commit. The commit may give them the id of the holder."""


class SiteTask[**P, R](Task[P, R]):
    """A task of a Django site. Its jobs can use the ORM, and are enqueued when the caller's SQL transaction commits."""

    app: SiteTasks

    def __init__(self, app: Tasks, function: Callable[..., Any], name: str, options: Options) -> None:
        super().__init__(app, function, name, options)
        self.function = sql.renewing(function)

    def _new_job(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> tuple[Record, bytes, JobInfo]:
        """What `job_for` gives, with an id; and the job as its caller sees it before it is stored."""
        codec = self.app.store.codec
        fields, stored = self.job_for(args, kwargs, codec)
        if len(stored) > ARGUMENTS_BYTES_MAX:
            msg = f"a job's arguments may have {ARGUMENTS_BYTES_MAX} bytes, not {len(stored)}"
            raise TooLargeError(msg)
        fields["id"] = new_id()
        return fields, stored, JobInfo(fields | {"attempts": 0}, codec, stored)

    async def submit_in(self, tr: AsyncTransaction, args: Sequence[Any], kwargs: Mapping[str, Any]) -> JobInfo:
        """Enqueue a job that has no key with the commit of ``tr``."""
        fields, stored, job = self._new_job(args, kwargs)
        await must_be_awaited(tr, "task.aenqueue", self._put((fields, stored), tr))
        return job

    def submit(self, args: Sequence[Any], kwargs: Mapping[str, Any], then: Callable[[JobInfo], object]) -> JobInfo:
        """Enqueue a job now or at the SQL commit, and then call ``then(job)``. Returns the job at once."""
        tr = given_or_running(None, Transaction)
        fields, stored, job = self._new_job(args, kwargs)
        if "key" in fields:
            _keyed[job.id] = job
        predecessors = [_keyed.get(each, each) for each in fields.get("after", ())]

        def put() -> None:
            if predecessors:
                fields["after"] = [each if isinstance(each, str) else each.id for each in predecessors]
            job.id = self._enqueue((fields, stored), tr).id  # another's, if the key is taken
            then(job)

        if self.app._waits_for_sql():  # noqa: SLF001 - of this module
            sql.after_commit(lambda: at_once.then_run(self, put))
        else:
            at_once.then_run(self, put)
        return job

    def enqueue(self, *args: P.args, **kwargs: P.kwargs) -> JobHandle[R]:
        """Enqueue a job, by default when the open SQL transaction commits. With ``using(tr=tr)``, when ``tr`` does."""
        if "tr" in self._using:
            return super().enqueue(*args, **kwargs)
        handle = self.app.job("")
        handle.id = self.submit(args, kwargs, lambda job: setattr(handle, "id", job.id)).id
        return handle

    @inspect.markcoroutinefunction
    def aenqueue(self, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, JobHandle[R]]:
        """Enqueue a job, in the thread that has the caller's SQL connections. Async version of `enqueue`."""
        if given_or_running(self._using.get("tr")) is not None:
            return super().aenqueue(*args, **kwargs)
        return sync_to_async(self.enqueue)(*args, **kwargs)

    def send_failed(self, failure: Failure) -> bool:  # noqa: ARG002 - a task of django.tasks has a signal
        """Tell Django that a job has failed for good; returns whether Django has logged that."""
        return False


class SiteTasks(Tasks):
    """The task application of one entry of ``settings.TASKS``. `site_tasks` returns it."""

    task_class = SiteTask

    def __init__(self, alias: str) -> None:
        super().__init__()
        self.alias = alias
        self.named_queues: set[str] = set()
        """The queues that tasks of ``django.tasks`` have named in this process."""
        self.configure()

    def configure(self) -> None:
        """Read the URL and the options from ``settings.TASKS``."""
        self.params: dict[str, Any] = getattr(settings, "TASKS", {}).get(self.alias, {})
        self.options: dict[str, Any] = self.params.get("OPTIONS", {})
        if (url := self.options.get("URL") or None) is not None:
            try:
                check_url(url)
            except (TypeError, ValueError) as problem:
                msg = f"the URL of TASKS[{self.alias!r}]: {problem}"
                raise ImproperlyConfigured(msg) from None
        self.connection = Connection(url)

    def _task(self, function: Any = None, /, *, name: str | None = None, **options: Any) -> Any:
        """``DEFAULTS`` gives the options that a task does not set."""
        given = self.options.get("DEFAULTS", {})
        defaults = {key: given[key] for key in RULES if key in given and key not in options}
        return super()._task(function, name=name, **defaults, **options)

    def _waits_for_sql(self) -> bool:
        """Whether a call without ``tr`` is put off until the SQL commit."""
        waits = bool(self.options.get("ON_COMMIT", True) and sql.in_transaction())
        if waits and given_or_running(None) is not None:
            msg = f"an SQL transaction and one of kvorum are both open: to follow kvorum's, pass its tr; {WAY_OUT}"
            raise RuntimeError(msg)
        return waits

    def _now[T](self, step: Callable[..., Awaitable[T]], tr: Transaction | None = None) -> T:
        if tr is not None or not self._waits_for_sql():
            return self._at_once(step, tr)
        sql.after_commit(change := Change(self, step))
        return change.answer

    def _later[T](self, call: str, step: Callable[..., Awaitable[T]], tr: Any = None) -> Coroutine[Any, Any, T]:
        """Without a transaction of kvorum, in the thread that has the caller's SQL connections."""
        return sync_to_async(self._now)(step) if given_or_running(tr) is None else self._awaited(call, step, tr)

    def _zone(self, timezone: str | tzinfo | None, cron: str | None) -> str | tzinfo:
        """A cron line is in the site's time."""
        return super()._zone(settings.TIME_ZONE if timezone is None and cron is not None else timezone, cron)

    def report_dead_letter(self, failure: Failure) -> None:
        """Log a dead letter below the logger ``django``, whose errors go to the site's admins."""
        with contextlib.suppress(RuntimeError):  # no loop runs here, or the process is ending
            asyncio.get_running_loop()
            _reports.submit(contextvars.copy_context().run, self._report, failure)
            return
        self._report(failure)

    def _report(self, failure: Failure) -> None:
        logger = logging.getLogger("django.tasks")
        is_heard, is_logged = logger.isEnabledFor(logging.ERROR), False
        token = current.set(JobInfo(failure.record, self.store.codec, None))
        try:
            task = self.find(failure.record["task"])
            is_logged = isinstance(task, SiteTask) and sql.renewing(task.send_failed)(failure)
        except Exception:
            log.warning("task_finished could not be sent", exc_info=True)
        finally:
            if not (is_logged and is_heard):
                failure.log(logger if is_heard else log)
            current.reset(token)

    def _rule_of(self, name: str, task: Any, **given: Any) -> tuple[Task[..., Any], str | float] | None:
        """A schedule also takes a task of ``django.tasks``."""
        if hasattr(task, "get_backend"):
            if not hasattr(backend := task.using(backend=self.alias).get_backend(), "task_for"):
                return None  # the settings have put another back end in kvorum's place, as for tests
            task = backend.task_for(task)
        return super()._rule_of(name, task, **given)


_apps: Final[dict[str, SiteTasks]] = {}


def site_tasks(alias: str = "default") -> SiteTasks:
    """The `kvorum.Tasks` behind an entry of ``settings.TASKS``; ``manage.py kvorum_worker`` runs its jobs."""
    if alias != "default" and alias not in getattr(settings, "TASKS", {}):
        msg = f"settings.TASKS has no entry {alias!r}"
        raise ImproperlyConfigured(msg)
    return _apps.get(alias) or _apps.setdefault(alias, SiteTasks(alias))


def _follow_settings(*, setting: str, **_: Any) -> None:
    if setting == "TASKS":
        for app in _apps.values():
            app.configure()


setting_changed.connect(_follow_settings)
