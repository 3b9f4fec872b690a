"""The reference of the `kvorum` command, made from its help: a page of the documentation site."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

from markdown_text import as_text
from typer.main import get_command

from kvorum.cli.commands import PAGE, app

if TYPE_CHECKING:
    from collections.abc import Iterator

INTRODUCTION: Final = """# Commands

This page has the text of `--help` for every command. [The command](command.md) is the better place to begin.
"""


def commands() -> str:
    """The whole page, in the order of `kvorum --help`."""
    root = get_command(app)
    context = root.context_class(root, info_name="kvorum", **root.context_settings)
    parts = [INTRODUCTION, *described(context, 2), exit_codes(root)]
    for heading, names in PAGE.items():
        parts.append(f"## {heading}\n")
        for name in names:
            command = root.commands[name]
            parts += with_subcommands(command.context_class(command, context, name), 3)
            if {*command.epilog.splitlines()} - {*root.epilog.splitlines()}:
                parts.append(exit_codes(command))
    return "\n".join(parts)


def with_subcommands(context: Any, level: int) -> Iterator[str]:
    """A command, and those below it."""
    yield from described(context, level)
    for name, command in getattr(context.command, "commands", {}).items():
        yield from with_subcommands(command.context_class(command, context, name), level + 1)


def described(context: Any, level: int) -> Iterator[str]:
    """Heading, help, usage, arguments and options of one command."""
    command = context.command
    yield f"{'#' * level} `{context.command_path}`\n"
    yield from (f"{as_text(paragraph)}\n" for paragraph in command.help.split("\n\n"))
    yield f"```text\n{' '.join([context.command_path, *command.collect_usage_pieces(context)])}\n```\n"
    if records := [record for each in command.params if (record := each.get_help_record(context))]:
        yield table("argument or option", [(as_code(name), as_text(text)) for name, text in records])


def as_code(name: str) -> str:
    """Each word of a parameter as code, so that a narrow column breaks between the words."""
    return " ".join(f"<code>{as_text(word)}</code>" for word in name.split())


def exit_codes(command: Any) -> str:
    """The end of a command's help as a table."""
    return table("exit code", [(code, as_text(text)) for code, text in re.findall(r"(\d+)  (.*)", command.epilog)])


def table(title: str, rows: list[tuple[str, str]]) -> str:
    """Two columns."""
    return f"| {title} | meaning |\n|---|---|\n" + "".join(f"| {name} | {text} |\n" for name, text in rows)
