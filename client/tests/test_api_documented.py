"""Whoever looks a name of the public API up finds out what it does."""

from __future__ import annotations

import inspect
from typing import TYPE_CHECKING, Any

import kvorum_client
from kvorum_client import database, queues, recipes, telemetry, toolkit

if TYPE_CHECKING:
    from collections.abc import Iterator


def public() -> Iterator[tuple[str, Any]]:
    """Each function, class, method and property."""
    things = {
        getattr(module, name)
        for module in (kvorum_client, database, queues, recipes, toolkit)
        for name in module.__all__
    }
    for thing in things | {telemetry.Telemetry}:
        if inspect.isfunction(thing):
            yield thing.__qualname__, thing
        elif inspect.isclass(thing):
            yield thing.__qualname__, thing
            for name, member in inspect.getmembers_static(thing):
                if not name.startswith("_") and (inspect.isfunction(member) or isinstance(member, property)):
                    yield f"{thing.__qualname__}.{name}", member


def test_every_public_name_says_what_it_does() -> None:
    """Also those that a class has from another one."""
    names = dict(public())
    assert len(names) > 150
    assert not [name for name, member in names.items() if not inspect.getdoc(member)]
