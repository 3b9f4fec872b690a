"""``kvorum worker``. Its options are the client's, which gives the same to Django's command."""

from __future__ import annotations

import dataclasses
from typing import Annotated, Any

import typer

from kvorum.cli.declare import Shared, command, option
from kvorum.cli.output import client_errors
from kvorum_client.tasks import worker as workers

_OPTIONS = tuple(
    option(each.name, kind, default, *workers.flags(each), help=each.metadata["help"])
    for each in dataclasses.fields(workers.Settings)
    for kind, default in [(list[str] | None, None) if each.default == () else (type(each.default), each.default)]
)


@command("worker", Shared(lambda _, **given: given, _OPTIONS))
def worker(options: dict[str, Any], app: Annotated[str, typer.Argument(help=workers.TARGET)]) -> int:
    """Run the tasks and schedules of a program until SIGTERM."""
    with client_errors():
        return workers.command(app, options)
