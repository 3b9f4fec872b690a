"""Finds `kvorum` commands in pages and lines of shell, and puts them through the real parser."""

from __future__ import annotations

import re
import shlex
from itertools import takewhile
from pathlib import Path

import typer
from markdown_it import MarkdownIt

from kvorum.cli.commands import app

ROOT = Path(__file__).resolve().parents[3]
CLI = typer.main.get_command(app)
COMMAND = re.compile(r"(?:^|-- |[;&|:] |\$\(|KVORUM_\w+=\S+ |bin/) *kvorum +(?=(\S.*))", re.MULTILINE)
"""The word where a shell takes it for a program, and not for a release or a container."""
PLACEHOLDER = re.compile(r"\b(ID|INDEX|N|ORDINAL)\b|\$(n|LEADER|BEFORE)\b|\{\{.*?\}\}")


def commands(code):
    """The arguments of each call in some lines of shell."""
    code = re.sub(r"sh -c '(.*)'", r"\1", code.replace("\\\n", " "))
    for rest in COMMAND.findall(PLACEHOLDER.sub("1", code)):
        words = shlex.shlex(rest.replace(" 2>", " >"), posix=True, punctuation_chars=True)
        words.whitespace_split = True
        yield list(takewhile(lambda word: not re.fullmatch(r"[();<>|&]+|\.\.\.", word), words))


def code_of(page):
    """Each piece of code, and whether it is a block. Within a sentence a command may lack its arguments."""
    text = (ROOT / page).read_text(encoding="utf-8")
    if not page.endswith(".md"):
        yield re.sub(r"^kvorum ", "", text, flags=re.MULTILINE), True  # commands are indented there
        return
    for token in MarkdownIt().enable("table").parse(text):
        if token.type in {"code_block", "fence"}:
            yield token.content, True
        yield from ((child.content, False) for child in token.children or () if child.type == "code_inline")


def complaint(words, *, whole):
    """What the parser says against these arguments, if anything."""
    if len(words) == 1 and words[0].endswith("-completion"):  # parsing it would write into the home directory
        return None if any(words[0] in each.opts for each in CLI.params) else "no such option"
    command, context = CLI, None
    try:
        while words or whole:
            context = command.make_context(command.name, list(words), parent=context)
            if not hasattr(command, "commands"):
                break
            _, words, _ = command.make_parser(context).parse_args(list(words))
            if not words:
                return "no command" if whole else None
            _, command, words = command.resolve_command(context, words)
    except (typer.Exit, SystemExit) as end:  # --help and --version
        if getattr(end, "code", 0):
            return f"exit code {end.code}"
    except Exception as error:  # noqa: BLE001 - the class of a usage error depends on the version of typer
        if whole or not re.search("^Missing |requires an argument", error.format_message()):
            return error.format_message()
    return None
