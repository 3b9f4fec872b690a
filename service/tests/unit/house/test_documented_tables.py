"""The tables of the Python guides match the code."""

import re
import tomllib
from pathlib import Path

import kvorum
from kvorum.testing import pytest_plugin
from kvorum_client.database.opening.url import OPTIONS

ROOT = Path(__file__).parents[4]


def page(name):
    return (ROOT / "docs" / name).read_text(encoding="utf-8")


def rows(name, heading):
    """The first two cells of each row of a section's tables, without their backticks."""
    section = page(name).partition(f"# {heading}\n")[2].partition("\n## ")[0]
    return dict(re.findall(r"^\| `([\w-]+)` \| `?(.*?)`? ?\|", section, re.MULTILINE))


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
