"""``manage.py kvorum_worker``."""

from __future__ import annotations

import importlib
import runpy
import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import django
from django.core import checks
from django.core.cache import caches
from django.core.exceptions import ImproperlyConfigured
from django.core.management import BaseCommand, CommandError
from django.utils.module_loading import autodiscover_modules

from kvorum_client._connections.own_name import name_program
from kvorum_client.database import KvorumError
from kvorum_client.tasks import worker
from kvorum_client.tasks._api.settings import queues_of
from kvorum_client.tasks._logging import ending
from kvorum_client.tasks._processes import spawn
from kvorum_client.tasks.django import site_tasks, sql

if TYPE_CHECKING:
    from argparse import ArgumentParser
    from collections.abc import Iterator, Sequence

    from kvorum_client.tasks.django.site import SiteTasks


class Command(BaseCommand):
    """`kvorum worker` for the tasks of a site."""

    help = "Run the site's tasks and schedules until SIGTERM."

    def add_arguments(self, parser: ArgumentParser) -> None:
        """Add the options of `kvorum worker`, further modules to import, and the choice of an entry of ``TASKS``."""
        parser.add_argument("modules", nargs="*", help="Import these too, beside each app's module tasks.")
        parser.add_argument("--backend", default="default", help="The entry of settings.TASKS. Default: default.")
        worker.add_arguments(parser)

    def check(self, *args: Any, **options: Any) -> None:
        """A child runs the system checks too, since they import the site's views. Only the parent reports them."""
        if spawn.is_child:
            checks.run_checks()
        else:
            super().check(*args, **options)

    def handle(self, *_: Any, modules: list[str], backend: str, **options: Any) -> None:
        """Import the tasks, and work."""
        name_program("manage.py kvorum_worker")
        try:
            app = _load(backend, modules)
            if spawn.is_child:
                raise _Loaded(app)
            named = [*(app.params.get("QUEUES") or ["default", *sorted(app.named_queues)]), *queues_of(app)]
            for text in _warnings(app, options["queue"] or (), named):
                self.stderr.write(f"kvorum: {text}")
            options["queue"] = options["queue"] or named
            sql.close_before_fork()
            caches.close_all()
            load = _load_by_script if self._is_script() else partial(_load_by_settings, backend, modules)
            with ending.of_command():
                worker.work(app, worker.Settings.of(options), load=load)
        except (ImproperlyConfigured, worker.UsageError) as problem:
            raise CommandError(problem, returncode=2) from None
        except KvorumError as problem:
            raise CommandError(problem) from None

    def _is_script(self) -> bool:
        return bool(self._called_from_command_line) and "kvorum_worker" in sys.argv and Path(sys.argv[0]).is_file()


def _warnings(app: SiteTasks, asked: Sequence[str], named: list[str]) -> Iterator[str]:
    known = ", ".join(dict.fromkeys(named))
    for queue in (name for each in asked for name in each.split(",")):
        if queue not in named:
            yield f"neither QUEUES nor a task names the queue {queue!r}; they name {known}"
    if not asked and app.params.get("QUEUES") == []:
        yield f"QUEUES allows any queue, but this worker takes only {known}; name others with --queue"


def _load(backend: str, modules: list[str]) -> SiteTasks:
    autodiscover_modules("tasks")
    for module in modules:
        importlib.import_module(module)
    app = site_tasks(backend)
    if django.VERSION >= (6,):
        from django.tasks import task_backends  # noqa: PLC0415 - older ones lack it

        if getattr(task_backends[backend], "app", None) is not app and not app.tasks:
            msg = f"the BACKEND of TASKS[{backend!r}] is not kvorum_client.tasks.django.KvorumBackend"
            raise ImproperlyConfigured(msg)
    return app


class _Loaded(BaseException):
    """Ends the command in a child, with the app as its argument."""


def _load_by_script() -> Any:
    """In a child: run manage.py again up to this command, since that script may set up telemetry or the settings."""
    try:
        runpy.run_path(sys.argv[0], run_name="__main__")
    except _Loaded as loaded:
        return loaded.args[0]
    return None


def _load_by_settings(backend: str, modules: list[str]) -> SiteTasks:
    """In a child, after ``call_command``: its caller may do anything else, so only the settings are followed."""
    django.setup()
    return _load(backend, modules)
