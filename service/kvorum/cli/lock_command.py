"""Declares ``kvorum lock``."""

from __future__ import annotations

from typing import Annotated, Any

import typer
from typer.core import TyperCommand

from kvorum.cli.output import usage_error

FORM = "kvorum lock NAME [OPTIONS] -- COMMAND"


class LockCommand(TyperCommand):
    """Runs exactly what follows ``--``: no word of the command is taken for an option or for the name."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Refuse a line on which that is in doubt."""
        command = args[args.index("--") + 1 :] if "--" in args else None
        if command is None and set(ctx.help_option_names).isdisjoint(args):
            usage_error(f"write -- before the command: {FORM}")
        rest = super().parse_args(ctx, args)
        if list(ctx.params["command"]) != command or not ctx.params["name"]:
            usage_error(f"write one name, which is not empty, before --: {FORM}")
        return rest


def lock(
    *,
    name: Annotated[str, typer.Argument(help="The lock, as programs name it: a string, or a tuple.")],
    command: Annotated[list[str], typer.Argument(help="After --: the program and its arguments.")],
    url: Annotated[str, typer.Option("--url", "-u", metavar="URL", envvar="KVORUM_URL", help="The database.")],
    ttl: Annotated[float, typer.Option("--ttl", help="Seconds until the lock of a dead holder is free.", min=1)] = 10.0,
    wait: Annotated[
        float | None,
        typer.Option("--wait", help="Seconds to wait for the lock; 0: only if it is free. Default: for ever.", min=0),
    ] = None,
    kill_after: Annotated[
        float, typer.Option("--kill-after", help="Seconds from SIGTERM to SIGKILL when the command must end.", min=0)
    ] = 1.0,
) -> None:
    """
    Run a command while holding a lock, and exit with its code.

    It gets the fencing token in KVORUM_LOCK_TOKEN. If the lock is lost, it is ended with its children.
    """
    from kvorum.cli.locked_run import run_locked

    # Not SystemExit, whose codes are taken for kvorum's own.
    raise typer.Exit(run_locked(url, name, command, ttl_s=ttl, wait_s=wait, kill_after_s=kill_after))
