"""`kvorum.__all__` has what a program needs to name."""

from __future__ import annotations

import inspect
import re
import subprocess
import sys

import kvorum
from kvorum_client import errors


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
    standard |= {"AbstractContextManager"}
    raised = {name for name in vars(errors) if name.endswith("Error")}
    assert not (returned | raised) - standard - {"Key", "Record"} - {*kvorum.__all__}  # aliases of built-in types


def test_import_alone_brings_no_client():
    """The server imports this package too."""
    program = "import sys, kvorum; kvorum.__version__; print('kvorum_client' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "False\n"
