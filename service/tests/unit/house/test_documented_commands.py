"""Every `kvorum` command in the pages and the chart's notes goes through the real parser. None of them is run."""

from __future__ import annotations

import re
import shlex
import subprocess
from itertools import takewhile
from pathlib import Path

import pytest
import typer
from markdown_it import MarkdownIt

from kvorum.cli.commands import app

ROOT = Path(__file__).resolve().parents[4]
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


@pytest.mark.slow
def test_every_documented_command_parses():
    """Commands, options, their order, and the types and number of arguments are right."""
    pages = subprocess.check_output(["git", "ls-files", "*.md", "*/NOTES.txt"], cwd=ROOT, text=True).split()
    found = [(page, words, whole) for page in pages for code, whole in code_of(page) for words in commands(code)]

    assert len(found) > 100
    assert {"README.md", "helm/kvorum/templates/NOTES.txt"} <= {page for page, _, _ in found}
    wrong = [
        f"{page}: kvorum {shlex.join(words)}: {said}"
        for page, words, whole in found
        if (said := complaint(words, whole=whole))
    ]
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize(
    "line",
    [
        "kvorum --node-id 0 serve",
        "kubectl exec kvorum-0 -c kvorum -- kvorum member show",
        "KVORUM_TOKEN_FILE=token kvorum get",
        "true && kvorum leader move east",
        "kvorum status --no-such-option > file",
    ],
)
def test_wrong_command_is_noticed(line):
    """It is found in its line, and the parser refuses it."""
    (words,) = commands(line)

    assert complaint(words, whole=True)


@pytest.mark.parametrize("line", ["kvorum --version", "kvorum --help", "kvorum member add -h"])
def test_option_that_ends_the_command_is_accepted(line):
    """These end the process while the line is parsed."""
    (words,) = commands(line)

    assert complaint(words, whole=True) is None
