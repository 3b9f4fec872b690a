"""The program whose tasks a worker runs: how it is imported, and how a new interpreter imports it again."""

from __future__ import annotations

import contextlib
import dataclasses
import importlib
import importlib.machinery
import importlib.util
import inspect
import os
import pickle
import pkgutil
import re
import sys
from typing import TYPE_CHECKING, Final, Self

from kvorum_client._connections.own_name import name_program, program_name
from kvorum_client.tasks._api.app import Tasks
from kvorum_client.tasks._api.naming import importable_name
from kvorum_client.tasks._api.settings import UsageError

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import ModuleType

TARGET: Final = "MODULE:NAME of a kvorum.Tasks, as in shop.tasks:app."

type Loader = str | Callable[[], Tasks]
"""``module:name`` of an app, or a function that can be pickled, sets up the program and returns its app."""


def load(target: str) -> Tasks:
    """Import ``module:app``, also from the working directory."""
    name, _, attribute = target.partition(":")
    if not re.fullmatch(r"\w+(\.\w+)*:\w+(\.\w+)*", target) or name.endswith(".py"):
        msg = f"{target!r} is not {TARGET} Write the module as for import, without .py"
        raise UsageError(msg)
    sys.path.insert(0, os.getcwd())  # noqa: PTH109 - a string
    try:
        module = importlib.import_module(name)
    except ModuleNotFoundError as problem:
        if not f"{name}.".startswith(f"{problem.name}."):
            raise
        msg = f"there is no module {problem.name!r} in {sys.path[0]} or on Python's path"
        raise UsageError(msg) from None
    with contextlib.suppress(AttributeError):
        if isinstance(app := pkgutil.resolve_name(target), Tasks):
            return app
    others = [f"{name}:{key}" for key, value in vars(module).items() if issubclass(type(value), Tasks)]
    msg = f"{name} has no kvorum.Tasks named {attribute!r}" + f"; try {' or '.join(others)}" * bool(others)
    raise UsageError(msg)


@dataclasses.dataclass(frozen=True)
class Program:
    """All that a new interpreter needs to load an app."""

    loader: bytes
    """Pickled, since unpickling imports the program."""
    script: tuple[str, str] | None = None
    """The name and the file of the main module, if that is imported first."""
    directory: str = dataclasses.field(default_factory=os.getcwd)
    variables: dict[str, str] = dataclasses.field(default_factory=lambda: dict(os.environ))
    path: list[str] = dataclasses.field(default_factory=lambda: [*map(str, sys.path)])
    arguments: list[str] = dataclasses.field(default_factory=lambda: [*sys.argv])
    name: str = dataclasses.field(default_factory=program_name)
    """What ``kvorum top`` calls the parent, and so its children."""
    former_names: dict[str, str] = dataclasses.field(default_factory=dict)
    """Those of the parent's tasks. They depend on how the parent was started, so a child cannot find them itself."""

    @classmethod
    def named(cls, loader: Loader) -> Self:
        """With the directory, variables and path that this process has now."""
        try:
            pickled = pickle.dumps(loader)
        except (pickle.PicklingError, AttributeError, TypeError) as problem:
            msg = f"load must be 'module:name', or a function at the top of a module: {problem}"
            raise UsageError(msg) from None
        return cls(pickled, _script() if b"__main__" in pickled else None)

    def with_names_of(self, app: Tasks) -> Self:
        """The same, for children that run every job which this app finds a task for."""
        return dataclasses.replace(self, former_names=app.former_names)

    def load(self) -> Tasks:
        """Import it into this process."""
        sys.argv[:] = self.arguments
        name_program(self.name)
        if self.script is not None:
            sys.modules["__main__"] = _import_script(*self.script)
        loader = pickle.loads(self.loader)  # noqa: S301 - from this worker's parent
        app: object = load(loader) if isinstance(loader, str) else loader()
        if not isinstance(app, Tasks):
            msg = f"load must return the kvorum.Tasks, not {type(app).__name__}"
            raise UsageError(msg)
        app.former_names |= self.former_names
        return app


def traits(app: Tasks) -> dict[str, object]:
    """What must be equal in the parent and in a child. Other parts of the URL may vary."""
    address = getattr(app.connection.url, "address", None)
    return {"tasks": sorted(app.tasks), "database": address and address.directory}


def _script() -> tuple[str, str] | None:
    """Only a script that asks whether it is the main module can be imported without doing all its work again."""
    main = sys.modules["__main__"]
    with contextlib.suppress(OSError, TypeError):
        if re.search(r"""(?m)^if __name__ == ["']__main__["']""", inspect.getsource(main)):
            file = inspect.getfile(main)
            return importable_name(vars(main)) or "__script__", file
    return None


def _import_script(name: str, file: str) -> ModuleType:
    """Under the name that its tasks have."""
    loader = importlib.machinery.SourceFileLoader(name, file)
    module = importlib.util.module_from_spec(importlib.machinery.ModuleSpec(name, loader, origin=file))
    module.__file__ = file
    sys.modules.setdefault(name, module)
    loader.exec_module(module)
    return module
