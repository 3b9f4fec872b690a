"""``manage.py kvorum_worker``."""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Any

import django
from django.core.cache import caches
from django.core.exceptions import ImproperlyConfigured
from django.core.management import BaseCommand, CommandError
from django.utils.module_loading import autodiscover_modules

from kvorum_client.database import KvorumError
from kvorum_client.tasks import worker
from kvorum_client.tasks.django import site_tasks, sql

if TYPE_CHECKING:
    from argparse import ArgumentParser


class Command(BaseCommand):
    """`kvorum worker` for the tasks of a site."""

    help = "Run the site's tasks and schedules until SIGTERM."

    def add_arguments(self, parser: ArgumentParser) -> None:
        """Those of `kvorum worker`, and which entry of ``TASKS``."""
        parser.add_argument("modules", nargs="*", help="Import these too, beside each app's module tasks.")
        parser.add_argument("--backend", default="default", help="The entry of settings.TASKS. Default: default.")
        worker.add_arguments(parser)

    def handle(self, *_: Any, modules: list[str], backend: str, **options: Any) -> None:
        """Import the tasks, and work."""
        autodiscover_modules("tasks")
        for module in modules:
            importlib.import_module(module)
        try:
            app = site_tasks(backend)
            if django.VERSION >= (6,):
                from django.tasks import task_backends  # noqa: PLC0415 - older ones lack it

                if getattr(task_backends[backend], "app", None) is not app and not app.tasks:
                    msg = f"the BACKEND of TASKS[{backend!r}] is not kvorum_client.tasks.django.KvorumBackend"
                    raise ImproperlyConfigured(msg)
            named = [task.options.queue for task in app.tasks.values()] + [s.queue for s in app.schedules.values()]
            options["queue"] = options["queue"] or [*(app.params.get("QUEUES") or ["default"]), *named]
            sql.close_before_fork()
            caches.close_all()
            worker.work(app, worker.Settings.of(options))
        except (ImproperlyConfigured, worker.UsageError) as problem:
            raise CommandError(problem, returncode=2) from None
        except KvorumError as problem:
            raise CommandError(problem) from None
