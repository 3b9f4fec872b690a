"""The entry of ``INSTALLED_APPS`` that brings the command ``kvorum_worker``, and a system check."""

import importlib
import sys

from django.apps import AppConfig
from django.core import checks

from kvorum_client.tasks.django.checks import check_settings

if "kvorum_worker" in sys.argv:  # from now on SIGTERM also ends process 1, while the site is imported
    importlib.import_module("kvorum_client.tasks.worker")


class KvorumConfig(AppConfig):
    """The Django app of kvorum's tasks. Its label is ``kvorum``, because the default would be ``django``."""

    name = "kvorum_client.tasks.django"
    label = "kvorum"

    def ready(self) -> None:
        """Register the check."""
        checks.register(check_settings)
