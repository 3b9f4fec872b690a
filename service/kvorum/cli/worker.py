"""``kvorum worker``. Its options are the client's, which gives the same to Django's command."""

from __future__ import annotations

import dataclasses
from typing import TYPE_CHECKING, Annotated, Any

import typer

from kvorum.cli.declare import Shared, command, option
from kvorum.cli.output import client_errors
from kvorum_client.tasks import worker as workers
from kvorum_client.tasks._api.settings import number_or_text

if TYPE_CHECKING:
    import inspect


def _option(field: dataclasses.Field[Any]) -> inspect.Parameter:
    kind, default = (list[str] | None, None) if field.default == () else (type(field.default), field.default)
    how = {"parser": number_or_text, "metavar": "TIME"} if kind is float else {}
    return option(field.name, kind, default, *workers.flags(field), help=field.metadata["help"], **how)


_OPTIONS = tuple(map(_option, dataclasses.fields(workers.Settings)))


@command("worker", Shared(lambda _, **given: given, _OPTIONS))
def worker(options: dict[str, Any], app: Annotated[str, typer.Argument(help=workers.TARGET)]) -> int:
    """Run the tasks and schedules of a program until SIGTERM."""
    with client_errors():
        return workers.command(app, options)
