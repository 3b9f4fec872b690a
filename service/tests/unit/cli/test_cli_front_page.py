"""The list of commands, what it loads, and completion in a shell."""

import os
import re
import subprocess
import sys
from importlib import import_module
from pkgutil import iter_modules

import pytest
from typer.main import get_command
from typer.testing import CliRunner

import kvorum.cli
from kvorum.cli.commands import PAGE, app
from kvorum.cli.declare import Command


def test_help_has_groups_and_begins_with_the_everyday_commands():
    """Each command stands under its heading."""
    shown = CliRunner().invoke(app, ["--help"], env={"COLUMNS": "200"}).stdout
    panels = re.findall(r"╭─ (.+?) ─(.*?)╰", shown, re.DOTALL)[1:]
    listed = [(heading, re.findall(r"^│ (\S+)", rows, re.MULTILINE)) for heading, rows in panels]

    assert listed == [(heading, [*rows]) for heading, rows in PAGE.items()]
    assert listed[0][1][:2] == ["get", "set"]


def test_summary_of_a_group_ends_with_its_sub_commands():
    """A reader types these words."""
    for found in get_command(app).commands.values():
        if hasattr(found, "commands"):
            assert found.help.rpartition(": ")[2] == ", ".join(found.commands) + "."


def test_every_declared_command_can_be_called():
    """One whose module the front page does not name would be missing without a sound."""
    modules = [import_module(each.name) for each in iter_modules(kvorum.cli.__path__, "kvorum.cli.")]
    declared = [each.words for module in modules for each in vars(module).values() if isinstance(each, Command)]
    callable_ = [
        [name, *rest]
        for name, found in get_command(app).commands.items()
        for rest in [[inner] for inner in getattr(found, "commands", ())] or [[]]
    ]

    assert sorted(declared) == sorted(callable_)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "unwanted"),
    [
        ("--help", {"kvorum_client", "asyncio", "pydantic", "kvorum.cli.keys"}),
        ("get k -e no-port", {"kvorum_client.database", "kvorum.cli.members", "rich"}),
        ("member list -e no-port", {"kvorum_client.database", "kvorum.cli.keys"}),
    ],
)
def test_command_loads_only_what_it_needs(line, unwanted):
    """None of these loads the server either, so they start fast."""
    code = (
        "import atexit, sys, typer; of_typer = {*sys.modules} & {'rich'}; import kvorum.cli\n"  # before typer 0.17
        "atexit.register(lambda: print(*sys.modules.keys() - of_typer)); kvorum.cli.main()"
    )
    ran = subprocess.run([sys.executable, "-c", code, *line.split()], capture_output=True, text=True, check=False)
    loaded = set(ran.stdout.splitlines()[-1].split())

    assert "kvorum.cli.commands" in loaded
    assert not loaded & (
        unwanted | {"rocksdict", "uvloop", "aiohttp", "structlog", "kvorum.app", "kvorum.config.settings"}
    )


@pytest.mark.extended
def test_bash_completes_with_the_installed_script(tmp_path):
    """Commands, sub-commands and options; also of `lock`, whose line is not whole yet."""
    program = tmp_path / "kvorum"
    program.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m kvorum "$@"\n')
    program.chmod(0o755)
    script = """
        kvorum --install-completion > /dev/null && source ~/.bashrc
        read -r _ _ _ _ function _ < <(complete -p kvorum)
        for line in "--version che" "member re" "lock job --w"; do
            read -ra COMP_WORDS <<< "kvorum $line"
            COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
            $function kvorum
            echo "${COMPREPLY[*]}"
        done
    """
    environment = os.environ | {"HOME": str(tmp_path), "PATH": f"{tmp_path}:{os.environ['PATH']}"}
    shown = subprocess.check_output(["bash", "-c", script], env=environment, text=True)

    assert shown.splitlines() == ["check-config check", "remove replace rebuild relocate", "--wait"]
