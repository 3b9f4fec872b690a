"""Refuses a command that would not do what it says: an empty value, a misspelt variable, ``-h`` among other words."""

from __future__ import annotations

import os
import re
from typing import TYPE_CHECKING, Any, Final

from kvorum.cli.output import usage_error
from kvorum.core.errors import StartupError

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_DATA: Final = frozenset({"key", "value", "begin", "command", "ids"})
"""The arguments for which the empty text is a text like any other."""
_TO_CHECK: Final = re.compile(r"(?!KVORUM_TLS__(CA|CERT|KEY)_FILE$)(?i:.*KVORUM_.*(__|TLS|(CA|CERT|KEY)_FILE))")
"""The variables that may be meant as a file of TLS. The three right ones need no check, whose import is slow."""


def refuse_hidden_help(words: Sequence[str], typed: Mapping[str, Any]) -> None:
    """Other programs take a host with ``-h``. A script would get the help, and exit code 0, instead of its change."""
    if typed.get("help") and "--help" not in words and len(words) > 1:
        usage_error(
            "-h is not understood beside other words. Write --help for help, --url or --endpoints for a host, "
            "and -- before a value that begins with -"
        )


def refuse_empty_values(parameters: Sequence[Any], typed: Mapping[str, Any]) -> None:
    """A shell passes the empty text for a variable that is not set. ``typed`` has the texts by parameter."""
    for parameter in parameters:
        given, is_option = typed.get(parameter.name), parameter.param_type_name == "option"
        texts = given if isinstance(given, list | tuple) else [given]
        if "" in texts and (is_option or parameter.name not in _DATA):
            name = parameter.opts[0] if is_option else parameter.metavar or parameter.name.upper()
            or_else = "" if parameter.required else ", or leave it out"
            usage_error(f"{name} is empty. Give it a value{or_else}")


def refuse_empty_variable(name: str) -> None:
    """For a variable whose absence means another database, or no encryption."""
    if not os.environ.get(name, name).strip():
        usage_error(f"{name} is empty. Give it a value, or unset it")


def refuse_unknown_variables() -> None:
    """As a node does. Without its CA, a command would connect in plain text."""
    if doubtful := {name: text for name, text in os.environ.items() if _TO_CHECK.match(name)}:
        from kvorum.config.sources import read_environment

        try:
            read_environment(doubtful)
        except StartupError as problem:
            usage_error(str(problem))
