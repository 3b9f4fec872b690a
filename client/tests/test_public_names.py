"""`kvorum.__all__` has what a program needs to name, and recipes and back ends need nothing private."""

from __future__ import annotations

import ast
import inspect
import re
import subprocess
import sys
from pathlib import Path

import pytest

import kvorum
import kvorum_client
from kvorum_client import _toolkit, database, errors, recipes, toolkit

PACKAGE = Path(kvorum_client.__file__).parent
USERS = {
    "_sharing": (),
    "recipes": (),
    "backends": ("_sharing",),
    "tasks": ("_sharing", "recipes", "backends"),
    "celery": ("_sharing", "recipes", "backends"),
}
"""The packages that stand on the public API, and which others of them each may use."""


def test_every_public_name_can_be_imported_and_is_listed():
    """Also by ``import *``; the server's packages are not shown."""
    imported = {}
    exec("from kvorum import *", imported)
    shown = {name for name in dir(kvorum) if not name.startswith("__")}
    assert imported.keys() - {"__builtins__"} == {*kvorum.__all__} == shown


def test_every_type_that_a_call_returns_or_raises_is_public():
    """Classes that a return annotation names, and all errors."""
    things = [getattr(kvorum, name) for name in kvorum.__all__]
    members = [each for thing in things for name, each in vars(thing).items() if not name.startswith("_")]
    calls = [each for each in things + members if inspect.isfunction(each)]
    returned = {name for call in calls for name in re.findall(r"\b[A-Z]\w+", call.__annotations__["return"])}
    assert {"Lock", "AsyncLease", "Changes"} <= returned
    standard = {"Any", "AsyncGenerator", "Callable", "Coroutine", "Iterator", "None", "Self", "Task"}
    raised = {name for name in vars(errors) if name.endswith("Error")}
    assert not (returned | raised) - standard - {"Key", "Record"} - {*kvorum.__all__}  # aliases of built-in types


def test_import_alone_brings_no_client():
    """The server imports this package too."""
    program = "import sys, kvorum; kvorum.__version__; print('kvorum_client' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "False\n"


def package_of(path):
    return path.relative_to(PACKAGE).parts[0]


def nodes_of(*, users):
    """The syntax of the recipes and back ends, or of the rest of the client."""
    paths = [path for path in PACKAGE.rglob("*.py") if (package_of(path) in USERS) == users]
    return [(path, node) for path in paths for node in ast.walk(ast.parse(path.read_text(encoding="utf-8")))]


@pytest.mark.slow
def test_recipes_and_back_ends_import_only_public_names_and_one_private_module():
    """Beside the names of their own package; tasks and Celery build on both."""
    public = {module.__name__: module.__all__ for module in (kvorum_client, database, recipes, toolkit, _toolkit)}
    public["kvorum_client.tuples"] = ["pack", "unpack"]
    public |= {"kvorum_client.errors": ["KvorumError"], "kvorum_kombu": ["shown"]}
    public |= {"kvorum_idl": ["_clock"], "kvorum_idl._clock": ["monotonic", "sleep", "steady", "wall"]}  # one clock
    public["kvorum_idl._clock"].append("patched_wall_ms")
    public |= {"kvorum_idl._cache": ["KEYS_MAX", "VALUE_BYTES_MAX"], "kvorum_idl.values": ["COUNTER_LIMIT"]}
    public["kvorum_idl._quantities"] = ["parse_duration", "parse_seconds", "parse_size"]
    imported = set()
    for path, node in nodes_of(users=True):
        if isinstance(node, ast.Import | ast.ImportFrom):
            source = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
            names = {source + each.name for each in node.names}
            own = package_of(path), *USERS[package_of(path)]
            imported |= {name for name in names if not name.startswith(tuple(f"kvorum_client.{o}." for o in own))}
    ours = {name for name in imported if name.startswith("kvorum")}
    assert "kvorum_client.toolkit.Bridge" in ours
    assert ours - {f"{module}.{name}" for module, names in public.items() for name in names} == set()


@pytest.mark.slow
def test_recipes_and_back_ends_use_no_private_attribute_of_the_client():
    """Attributes are known by their names alone, so those of a recipe that the client has too are listed."""
    of_recipes = {"'_connection'", "queue._queue", "self._queue._work", "self._backend._result", "super()._task"}
    of_recipes |= {"'_cache'", "result._cache"}  # of Celery's results
    private = {
        name
        for _, node in nodes_of(users=False)
        if re.fullmatch(r"_[a-z]\w*", name := getattr(node, "attr", None) or getattr(node, "name", None) or "")
    }
    used = {
        ast.unparse(node)
        for _, node in nodes_of(users=True)
        if (isinstance(node, ast.Attribute) and node.attr in private and ast.unparse(node.value) != "self")
        or (isinstance(node, ast.Constant) and node.value in private)
    }
    assert {"_caller", "_writes", "_lease"} <= private
    assert {each for each in used if not re.search(r"^asyncio\.|\._(asdict|replace|fields)$", each)} == of_recipes
