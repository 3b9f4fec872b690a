"""The front page of the command. A subject's module is imported only when one of its commands is called."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Annotated, Any, Final

import typer
from typer.core import TyperCommand

import kvorum
from kvorum.cli.declare import Command, Group, command
from kvorum.cli.output import usage_error
from kvorum.core.exit_codes import ExitCode

PAGE: Final = {
    "Everyday": {
        "get": ("keys", "Print the value of a key."),
        "set": ("keys", "Write a key."),
        "delete": ("keys", "Delete a key, or a range of keys."),
        "range": ("keys", "Print the keys and values of a range."),
        "watch": ("keys", "Print changes as they happen."),
        "status": ("status", "Show the role and progress of all members."),
        "top": ("top", "Show who loads the cluster, and with which keys."),
        "console": ("console_command", "Show a database in a browser."),
    },
    "Queues, locks and leases": {
        "worker": ("worker", "Run the tasks and schedules of a program."),
        "tasks": (
            "tasks",
            "The jobs of tasks: enqueue, list, stats, jobs, show, retry, cancel, pause, resume, purge, delete.",
        ),
        "schedules": ("schedules", "The schedules of tasks: list, pause, resume, run, delete."),
        "queue": ("queues", "Plain queues (kvorum.Queue), and Celery's: list, dead, retry, discard."),
        "lock": ("locked_run", "Run a command while holding a lock."),
        "lease": ("leases", "Leases, which expire with their keys unless renewed: grant, renew, revoke, list."),
    },
    "Run a cluster": {
        "demo": ("demo", "Start three nodes, kill the leader, and check the data."),
        "serve": ("serve", "Run one node."),
        "check-config": ("serve", "Check whether a node could start."),
        "check": ("check", "Write and read through every voter."),
        "member": ("members rebuild relocate", "Members: list, add, promote, remove, replace, rebuild, relocate."),
        "leader": ("members", "The leader: show, move."),
    },
    "Backups": {
        "snapshot": ("snapshot_save snapshots", "Backups of a cluster: save, list, status, prove, restore."),
        "archive": ("archive", "Copy the log to the backups, for point-in-time recovery."),
        "export": ("exports", "Write the keys of a subspace as JSON Lines."),
        "history": ("history", "List the archived commits that changed a key or subspace."),
        "import": ("imports", "Write the keys of an export into a subspace."),
    },
    "Security": {
        "access": ("access", "Whether the cluster checks users and permissions: show, close, open."),
        "user": ("access", "Users and their tokens: list, add, token, end-tokens, remove."),
        "role": ("access", "Roles, which are named sets of permissions: add, remove."),
        "grant": ("access", "Give a permission to a user or role."),
        "revoke": ("access", "Take a grant back."),
        "certificates": ("certificates", "Create or renew a certificate in a Kubernetes Secret."),
    },
    "Maintenance": {
        "verify": ("verify", "Compare the data of all members."),
        "space": ("space", "Show what takes the space of the store."),
        "purge-results": ("purge_results", "Delete Celery's old results."),
        "reclaim": ("wal", "Free the disk space of history that is past its retention."),
        "wal": ("wal", "A node's consensus log: inspect, repair, compact."),
        "version": ("commands", "Print kvorum's version."),
    },
}
"""By heading and first word: the modules that declare the command or its sub-commands, and its line of help."""

_ROWS: Final = {name: (heading, *row) for heading, rows in PAGE.items() for name, row in rows.items()}
_ONLY_OF: Final = {
    ExitCode.UNMET: "set",
    ExitCode.NODE_STOPPED: "serve",
    ExitCode.LOCK_BUSY: "lock",
    ExitCode.LOCK_LOST: "lock",
}
_WORKER_CODES: Final = {
    ExitCode.DONE: "a signal stopped the worker",
    ExitCode.FAILED: "the import failed, or the worker cannot continue, as without a permission",
    ExitCode.USAGE: "an option, the name of the app or its URL is wrong",
    ExitCode.INTERRUPTED: "interrupted while starting",
}
"""A worker waits through every outage, so it never has the codes for one."""
_LINE_BREAK: Final = "\n" if tuple(map(int, re.findall(r"\d+", typer.__version__))) >= (0, 27, 1) else "\n\n"
"""In an epilog. Older versions of typer join the lines of a paragraph."""


def _exit_codes(name: str | None = None) -> str:
    """The end of a command's help. The front page, which has no name, lists all codes."""
    codes = {code: code.meaning for code in ExitCode if name is None or _ONLY_OF.get(code, name) == name}
    lines = (f"{code:>3}  {meaning}" for code, meaning in (_WORKER_CODES if name == "worker" else codes).items())
    return _LINE_BREAK.join(["Exit codes:", *lines])


@cache
def _load(name: str) -> Any:
    """The parser of a command, or of a group with its sub-commands."""
    _, modules, summary = _ROWS[name]
    codes = _exit_codes(name)
    found = typer.Typer(name=name, cls=Group, help=summary, epilog=codes, no_args_is_help=True, add_completion=False)
    for module in modules.split():
        for each in vars(import_module(f"kvorum.cli.{module}")).values():
            if isinstance(each, Command) and each.words[0] == name:
                found.command(each.words[-1], cls=each.parser, epilog=codes)(each.run)
    return typer.main.get_command(found)


class _OnDemand(Mapping[str, Any]):
    def __getitem__(self, name: str) -> Any:
        return _load(name)

    def __iter__(self) -> Iterator[str]:
        return iter(_ROWS)

    def __len__(self) -> int:
        return len(_ROWS)


class _Commands(Group):
    """Lists commands without loading them, and loads the one that is called."""

    def __init__(self, **settings: Any) -> None:
        settings["commands"] = _OnDemand()
        super().__init__(**settings)

    def list_commands(self, ctx: Any) -> list[str]:  # noqa: ARG002 - typer passes it
        return [*_ROWS]

    def get_command(self, ctx: Any, cmd_name: str) -> TyperCommand | None:  # noqa: ARG002 - typer passes it
        """A stand-in that has only what the front page and the completion of a first word show."""
        if cmd_name not in _ROWS:
            return None
        heading, _, summary = _ROWS[cmd_name]
        return TyperCommand(cmd_name, help=summary, rich_help_panel=heading)

    def resolve_command(self, ctx: Any, args: list[str]) -> tuple[str | None, Any, list[str]]:
        name, _, rest = super().resolve_command(ctx, args)
        return name, None if name is None else _load(name), rest

    def invoke(self, ctx: Any) -> Any:
        """Say where a TLS option belongs that was written too late."""
        try:
            return super().invoke(ctx)
        except Exception as problem:  # the class of a usage error depends on the version of typer
            option = getattr(problem, "option_name", None)
            if option in {"--ca-file", "--cert-file", "--key-file"}:
                usage_error(f"write {option} before the command: kvorum {option} FILE {ctx.invoked_subcommand} ...")
            raise


app = typer.Typer(
    cls=_Commands,
    help="kvorum: a transactional key-value store kept by Raft consensus.",
    no_args_is_help=True,
    epilog=_exit_codes(),
    context_settings={"help_option_names": ["-h", "--help"]},
    pretty_exceptions_enable=False,
)


@command("version")
def version() -> None:
    """Print kvorum's version."""
    print(kvorum.__version__)


def _version_asked(context: typer.Context, asked: bool) -> None:
    if asked and not context.resilient_parsing:
        version.run(context)


@app.callback()
def encrypt(
    *,
    _version: Annotated[
        bool, typer.Option("--version", help="Print kvorum's version.", callback=_version_asked)
    ] = False,
    ca_file: Annotated[
        Path | None,
        typer.Option(
            "--ca-file", help="Connect to nodes with TLS, and trust the CAs in this file.", show_default=False
        ),
    ] = None,
    cert_file: Annotated[Path | None, typer.Option("--cert-file", help="The client certificate for TLS.")] = None,
    key_file: Annotated[Path | None, typer.Option("--key-file", help="The private key of that certificate.")] = None,
) -> None:
    """
    kvorum: a transactional key-value store kept by Raft consensus.

    KVORUM_TLS__CA_FILE, KVORUM_TLS__CERT_FILE and KVORUM_TLS__KEY_FILE can replace the options.
    """
    # The settings of `serve` and the program that `lock` runs get these files too.
    for name, path in (("CA", ca_file), ("CERT", cert_file), ("KEY", key_file)):
        if path is not None:
            os.environ[f"KVORUM_TLS__{name}_FILE"] = str(path)
