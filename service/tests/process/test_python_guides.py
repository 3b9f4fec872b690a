"""What the Python guides show beside whole programs: shell sessions, tests, and tables that must match the code."""

import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import kvorum
from kvorum.testing import pytest_plugin
from kvorum_client.database._aio.url import OPTIONS

ROOT = Path(__file__).parents[3]


def page(name):
    return (ROOT / "docs" / name).read_text(encoding="utf-8")


def rows(name, heading):
    """The first two cells of each row of a section's tables, without their backticks."""
    section = page(name).partition(f"# {heading}\n")[2].partition("\n## ")[0]
    return dict(re.findall(r"^\| `([\w-]+)` \| `?(.*?)`? ?\|", section, re.MULTILINE))


def test_the_shell_sessions_print_what_the_page_shows(tmp_path):
    """In one shell, on a directory."""
    lines = "".join(re.findall(r"```console\n(.*?)```", page("python/shell.md"), re.DOTALL)).splitlines()
    script = "\n".join(line[2:] for line in lines if line.startswith("$ "))
    ended = subprocess.run(
        ["bash", "-ec", script.replace("kvorum://localhost/guide", "file:./app-data")],
        cwd=tmp_path, env=os.environ | {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"},
        capture_output=True, text=True, timeout=240, check=False,
    )  # fmt: skip

    assert ended.returncode == 0, ended.stderr
    assert ended.stdout.splitlines() == [line for line in lines if not line.startswith("$ ")]


def test_the_tests_of_the_page_on_testing_pass(tmp_path):
    """In a project without any configuration."""
    examples = re.findall(r"```py\n(.*?)```", page("python/testing.md"), re.DOTALL)
    (tmp_path / "test_page.py").write_text("\n".join(examples))
    ended = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", f"--basetemp={tmp_path / 'nodes'}"],
        cwd=tmp_path, capture_output=True, text=True, timeout=240, check=False,
    )  # fmt: skip

    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert f"{len(examples)} passed" in ended.stdout


def test_every_fixture_is_listed():
    """And no other."""
    fixtures = {name for name in vars(pytest_plugin) if name.startswith("kvorum_")}

    assert rows("python/testing.md", "Test your program").keys() == fixtures


def test_every_option_of_the_url_is_listed():
    """And no other."""
    assert rows("urls-and-errors.md", "Options").keys() == set(OPTIONS)


def test_every_extra_is_listed():
    """And no other."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]

    assert rows("urls-and-errors.md", "Extras").keys() == project["optional-dependencies"].keys()


def test_every_error_is_listed_with_its_base_class():
    """The errors of jobs are on the pages of tasks and queues."""
    exported = (getattr(kvorum, name) for name in kvorum.__all__ if name.endswith("Error") and "Job" not in name)
    bases = {error.__name__: error.__base__ for error in exported if issubclass(error.__base__, kvorum.KvorumError)}

    assert rows("urls-and-errors.md", "Errors") == {
        name: "" if base is kvorum.KvorumError else base.__name__ for name, base in bases.items()
    }
