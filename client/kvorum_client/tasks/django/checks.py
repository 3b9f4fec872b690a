"""Warnings of settings that can have no effect."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from django.conf import settings
from django.core import checks

from kvorum_client.tasks.django.site import OPTIONS, RULES

if TYPE_CHECKING:
    from collections.abc import Iterator

ENTRY: Final = ("BACKEND", "QUEUES", "OPTIONS")
BACKEND: Final = "kvorum_client.tasks.django.KvorumBackend"


def check_settings(**_: Any) -> list[checks.CheckMessage]:
    """A system check of kvorum's entries in ``TASKS``. On Django 5.2, nothing else reads them."""
    return [
        message
        for alias, entry in getattr(settings, "TASKS", {}).items()
        if entry.get("BACKEND", BACKEND).startswith(f"{__package__}.")
        for message in _check_entry(f"TASKS[{alias!r}]", entry)
    ]


def _check_entry(name: str, entry: dict[str, Any]) -> Iterator[checks.CheckMessage]:
    options = entry.get("OPTIONS", {})
    for place, given, known in (
        (name, entry, ENTRY),
        (f"{name}['OPTIONS']", options, OPTIONS),
        (f"{name}['OPTIONS']['DEFAULTS']", options.get("DEFAULTS", {}), RULES),
    ):
        for key in given:
            if key not in known:
                hint = f"The keys here are {', '.join(known)}."
                yield checks.Warning(f"{place}[{key!r}] has no effect.", hint, id="kvorum.W001")
    if isinstance(queues := entry.get("QUEUES"), str) and queues:
        text = f"{name}['QUEUES'] is a string, so each of its letters is a queue."
        yield checks.Warning(text, f"Write [{queues!r}].", id="kvorum.W002")
    if isinstance(options.get("ON_COMMIT"), str):
        text = f"{name}['OPTIONS']['ON_COMMIT'] is a string, and even 'False' counts as true."
        yield checks.Warning(text, "Write True or False.", id="kvorum.W003")
