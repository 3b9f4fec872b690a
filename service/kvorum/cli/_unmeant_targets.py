"""
Notices a command line whose target is probably not the intended one, as after ``--url "$UNSET"``.

An empty value that has a meaning only gets a warning, because scripts may rely on that meaning.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any, Final

from kvorum.cli.output import note, usage_error

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_WORKING_DIRECTORY: Final = "the command uses the working directory"
_IF_EMPTY: Final = {
    "--credentials-directory": _WORKING_DIRECTORY,
    "--db-path": _WORKING_DIRECTORY,
    "--from-directory": _WORKING_DIRECTORY,
    "--log-dir": _WORKING_DIRECTORY,
    "--scratch": _WORKING_DIRECTORY,
    "directory": _WORKING_DIRECTORY,
    "--family": "the command uses the default family",
    "--subspace": "the command works on the whole database, or on the whole path of --url",
}
"""What an empty value does, by the name of its option or argument."""

_IF_EMPTY_IN_COMMAND: Final = {
    ("grant", "--prefix"): "the grant covers all keys, as with --everything",
    ("revoke", "--prefix"): "the command revokes the grant on all keys, as with --everything",
    ("import", "--family"): "the command uses the family of the export",
    ("history", "--backup"): _WORKING_DIRECTORY,
}


def check_targets(command: str, parameters: Sequence[Any], typed: Mapping[str, object]) -> None:
    """Warn, or end the command. ``typed`` has the texts of the command line, by the names of typer's parameters."""
    for parameter in parameters:
        text, spelling = typed.get(parameter.name), parameter.opts[0]
        effect = _IF_EMPTY_IN_COMMAND.get((command, spelling)) or _IF_EMPTY.get(spelling)
        if parameter.name == "url" and text in ("", "kvorum+"):  # some commands drop Celery's prefix
            _check_empty_url(spelling, parameter.envvar)
        elif text == "" and effect:
            note(f"{spelling} is empty, so {effect}")
        elif text is None and typed.get("url") is None:
            _check_variable(parameter, typed)


def _check_empty_url(spelling: str, variable: str | None) -> None:
    """The client takes KVORUM_URL for an empty URL. That is right only where the variable is the default."""
    if variable is None:
        usage_error(f"{spelling} is empty; give a URL such as kvorum://host/app. This command ignores KVORUM_URL")
    if os.environ.get(variable):
        note(f"{spelling} is empty, so the command uses {variable}")


def _check_variable(parameter: Any, typed: Mapping[str, object]) -> None:
    """Warn if the variable of an omitted option may lead to another cluster."""
    usual = os.environ.get("KVORUM_ENDPOINTS")
    if parameter.name == "endpoints" and usual == "":
        note(f"KVORUM_ENDPOINTS is empty, so it counts as {parameter.default}")
    names_other_nodes = usual and typed.get("endpoints") not in (None, usual)
    if parameter.name == "http_endpoints" and names_other_nodes and os.environ.get(parameter.envvar):
        note(
            "--endpoints replaces KVORUM_ENDPOINTS, but HTTP requests still go to KVORUM_HTTP_ENDPOINTS. "
            "For another cluster, give --http-endpoints too"
        )
