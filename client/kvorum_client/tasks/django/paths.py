"""Finds the task that a job names. Whoever can write a job chooses that name, so it is not simply imported."""

from __future__ import annotations

import functools
import importlib
import logging
import sys
from typing import Any, Final

from django.apps import apps
from django.conf import settings
from django.tasks import Task

log: Final = logging.getLogger("kvorum")


def find_task(path: str) -> Any:
    """The ``Task`` that a module has under the name of its function; None for anything else."""
    if _imported(path) is None:
        _import_once(path)
    return _imported(path)


def _imported(path: str) -> Any:
    module, _, name = path.rpartition(".")
    found: Any = getattr(sys.modules.get(module), "__dict__", {}).get(name)
    return found if issubclass(type(found), Task) and found.module_path == path else None


@functools.lru_cache(maxsize=1000)
def _import_once(path: str) -> None:
    """Only modules of the installed apps, and of the package that has the settings."""
    module = path.rpartition(".")[0]
    packages = [app.name for app in apps.get_app_configs()] + (settings.SETTINGS_MODULE or "").split(".")[:1]
    is_module = all(part.isidentifier() and not part.startswith("__") for part in module.split("."))
    why = "it is no task of an installed app, of the settings' package, or of a module that is imported"
    try:
        if is_module and any(f"{module}.".startswith(f"{package}.") for package in packages):
            importlib.import_module(module)
    except (Exception, SystemExit) as problem:  # noqa: BLE001 - the site's own
        why = repr(problem)
    if _imported(path) is None:
        log.warning("this process cannot run jobs of %r: %s", path, why)
