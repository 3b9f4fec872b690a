"""How commands end: each with a documented exit code, and with one line if anything is wrong, never a traceback."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from importlib.metadata import requires
from pathlib import Path

import pytest
import typer
from typer.testing import CliRunner

from kvorum.cli.commands import app
from kvorum.cli.locked_run import BY_SIGNAL, CANNOT_RUN, NOT_FOUND
from kvorum.cli.output import run_async
from kvorum.core.exit_codes import ExitCode
from kvorum_client import InvalidRequestError, OutcomeUnknownError, ReadTimeoutError

KVORUM = [sys.executable, "-m", "kvorum"]


def commands(group, path=()):
    """Every command and group below one, as what is typed."""
    yield path
    for name, command in getattr(group, "commands", {}).items():
        yield from commands(command, (*path, name))


@pytest.mark.slow
@pytest.mark.essential(cases=3)
@pytest.mark.parametrize("path", list(commands(typer.main.get_command(app))), ids=" ".join)
def test_help_lists_the_exit_codes_of_its_command_and_no_value_for_a_flag(path):
    """Scripts rely on the numbers. The front page has them all, and a command those of its kind."""
    shown = CliRunner().invoke(app, [*path, "--help"], env={"COLUMNS": "200"}).output
    listed = {int(code): text for code, text in re.findall(r"(\d+)  (\S.*\S)", shown.partition("Exit codes:")[2])}
    usual = {0, 1, 2, 3, 4, 5, 6, 130}
    own = {(): {*ExitCode}, ("serve",): usual | {70}, ("lock",): usual | {75, 76}, ("worker",): {0, 1, 2, 130}}
    own[("set",)] = usual | {7}

    assert {*listed} == own.get(path, usual)
    assert path == ("worker",) or all(text == ExitCode(code).meaning for code, text in listed.items())
    assert "<bool>" not in shown


def test_interrupt_that_leaves_a_lock_released_is_no_traceback():
    """The end of the `with` then raises a RuntimeError."""
    script = (
        "import threading, kvorum.cli.commands\n"
        "def app(**_):\n with (lock := threading.Lock()): lock.release(); raise KeyboardInterrupt\n"
        "kvorum.cli.commands.app = app\n"
        "kvorum.cli.main()"
    )
    ended = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stderr) == (ExitCode.INTERRUPTED, "")


def test_manual_has_every_exit_code():
    """Its table says what the help says, and its last paragraph names the rest."""
    page = (Path(__file__).parents[4] / "docs/command.md").read_text(encoding="utf-8")
    of_lock = page.strip().rpartition("\n\n")[2]

    assert re.findall(r"^\| (\d+) \| (.+?) \|", page, re.MULTILINE) == [(str(code), code.meaning) for code in ExitCode]
    assert re.findall(r"\d+", of_lock) == [*map(str, (BY_SIGNAL, CANNOT_RUN, NOT_FOUND))]


@pytest.mark.parametrize(
    ("problem", "code"),
    [
        (InvalidRequestError("no"), ExitCode.FAILED),
        (ReadTimeoutError("nobody"), ExitCode.NO_CLUSTER),
        (OutcomeUnknownError("perhaps"), ExitCode.UNKNOWN),
        (KeyboardInterrupt(), ExitCode.INTERRUPTED),
    ],
)
def test_each_kind_of_error_has_its_exit_code(problem, code, capsys):
    """A script can tell a refusal from a cluster that is away, and both from a write that may have happened."""

    async def work():
        raise problem

    with pytest.raises(SystemExit) as ended:
        run_async(work())
    assert ended.value.code == code
    assert capsys.readouterr().err.startswith("kvorum: ")


@pytest.mark.slow
def test_output_that_cannot_be_written_is_one_line():
    """A full disk is named; a reader that has seen enough is no reason to say anything."""
    with Path("/dev/full").open("wb") as full:
        found = subprocess.run([*KVORUM, "version"], stdout=full, stderr=subprocess.PIPE, text=True, check=False)
    assert (found.returncode, found.stderr) == (1, "kvorum: the output cannot be written: No space left on device\n")

    reader, writer = os.pipe()
    os.close(reader)
    found = subprocess.run([*KVORUM, "version"], stdout=writer, stderr=subprocess.PIPE, text=True, check=False)
    os.close(writer)
    assert (found.returncode, found.stderr) == (1, "")


@pytest.mark.slow
def test_value_from_a_closed_stdin_is_no_traceback():
    """A script that closed it is told so."""
    found = subprocess.run(
        ["sh", "-c", 'exec "$@" <&-', "sh", *KVORUM, "set", "k", "-"], capture_output=True, text=True, check=False
    )

    assert found.returncode == 2
    assert "stdin is closed" in found.stderr
    assert "Traceback" not in found.stderr


IF_TYPER_NEEDS_PYDANTIC = pytest.mark.skipif(
    not any(each.startswith("pydantic") for each in requires("typer")), reason="this typer does not use pydantic"
)


def without(modules, *words, wheel=True, cwd=None):
    """The exit code and the errors of a command that cannot import some modules."""
    code = (
        f"import sys; sys.modules.update(dict.fromkeys({modules.split()}));"
        f"import kvorum_idl.extras as extras; extras.HAS_ROCKSDICT_WHEEL = {wheel}; from kvorum.cli import main; main()"
    )
    found = subprocess.run([sys.executable, "-c", code, *words], capture_output=True, text=True, check=False, cwd=cwd)
    return found.returncode, found.stderr


@pytest.mark.parametrize(
    ("module", "words", "extra"),
    [
        ("typer", [], "cli"),
        ("typer", ["serve"], "server"),
        ("typer", ["console"], "server"),
        ("typer", ["get", "k"], "cli"),
        pytest.param("pydantic", ["version"], "cli", marks=[pytest.mark.slow, IF_TYPER_NEEDS_PYDANTIC]),
        pytest.param("pydantic", ["check-config"], "server", marks=pytest.mark.slow),
    ],
)
def test_installed_without_an_extra_names_the_smallest(module, words, extra):
    """The client alone brings the command, but not what it needs: the hint says what to install."""
    advice = f"kvorum: the command needs {module}: in kvorum's source, run pip install '.[{extra}]'\n"

    assert without(module, *words) == (1, advice)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "needs", "extra"),
    [("set k 1 --url file:data", "structlog, rocksdict", "server"), ("get k --url memory:", "structlog", "memory")],
)
def test_local_database_without_its_extra_names_it(tmp_path, words, needs, extra):
    """The extra `cli` has the command, but no store."""
    code, said = without("rocksdict structlog", *words.split(), cwd=tmp_path)

    [line] = said.splitlines()
    assert code == 1
    assert line.endswith(f"needs {needs}: in kvorum's source, run pip install '.[{extra}]'")


@pytest.mark.slow
@pytest.mark.parametrize("words", [["serve"], ["demo"], ["set", "k", "1", "--url", "file:data"]])
def test_python_without_a_wheel_of_rocksdict_is_named(tmp_path, words):
    """No extra would help there. Nothing is left behind."""
    code, said = without("rocksdict", *words, wheel=False, cwd=tmp_path)

    [line] = said.splitlines()
    assert (code, "needs Python 3.14" in line, list(tmp_path.iterdir())) == (1, True, [])
