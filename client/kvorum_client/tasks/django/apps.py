"""The entry of ``INSTALLED_APPS`` that brings the command ``kvorum_worker``, and a system check."""

import importlib
import sys
import traceback

from django.apps import AppConfig
from django.conf import settings
from django.core import checks

from kvorum_client.tasks import at_once
from kvorum_client.tasks.django.checks import check_settings

if "kvorum_worker" in sys.argv:  # from now on SIGTERM also ends process 1, while the site is imported
    importlib.import_module("kvorum_client.tasks.worker")

if any(  # Django imports the site before it makes the runner
    frame.f_globals.get("__name__") == "django.core.management" and frame.f_locals.get("subcommand") == "test"
    for frame, _ in traceback.walk_stack(sys._getframe())  # noqa: SLF001 - documented
) and settings.TEST_RUNNER.startswith("kvorum_client."):
    at_once.isolate(settings.TEST_RUNNER.endswith("EagerRunner"))


class KvorumConfig(AppConfig):
    """The Django app of kvorum's tasks. Its label is ``kvorum``, because the default would be ``django``."""

    name = "kvorum_client.tasks.django"
    label = "kvorum"

    def ready(self) -> None:
        """Register the check."""
        checks.register(check_settings)
