"""`make oldest` tests the versions that pyproject.toml promises to work with."""

import tomllib
from itertools import chain
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

ROOT = Path(__file__).resolve().parents[4]


def versions(requirements, operator):
    """For each library, the versions that follow the operator."""
    return {
        canonicalize_name(each.name): [Version(part.version) for part in each.specifier if part.operator == operator]
        for each in map(Requirement, requirements)
    }


def test_oldest_lock_holds_each_library_at_its_lower_bound():
    """The libraries of the client and of every extra; one without a bound fails too."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    bounds = versions(chain(project["dependencies"], *project["optional-dependencies"].values()), ">=")
    lines = (ROOT / ".ci/requirements-oldest.lock").read_text(encoding="utf-8").splitlines()
    locked = versions((line for line in lines if line[:1].isalpha()), "==")

    assert {name: locked.get(name) for name in bounds} == bounds, "run make lock"
