"""`kvorum snapshot`, run in the process of the test."""

from __future__ import annotations

from typer.testing import CliRunner

from kvorum.cli.commands import app


def run(*arguments, **environment):
    return CliRunner().invoke(app, ["snapshot", *map(str, arguments)], env=environment)
