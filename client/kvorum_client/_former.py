"""
The module paths that stored data names, and the modules that have their classes.

A pickle in a durable cache, or the ``error_type`` of a dead letter, records the path of a class. So that path must load
in every later release, and the class keeps it as its ``__module__``. When you move a class that programs can pickle or
raise, give its module a row.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from types import ModuleType

_MODULES: Final = {
    "backends._django_sessions": "backends._django.sessions",
    "backends._lock": "backends._django.lock",
    "backends._sweeper": "backends._caches.durable.sweeper",
    "connection": "_connections.connection",
    "counters": "_base.counters",
    "database._aio.cbor": "database.values.cbor",  # 0.6.0 to 0.12.0 stored either path
    "database.cbor": "database.values.cbor",
    "database.changes": "database.watches.changes",
    "database.codecs": "database.values.codecs",
    "database.leases": "database.locks.aio",
    "database.mirror_snapshot": "database.watches.mirror_snapshot",
    "recipes.jobs": "queues.jobs",
    "tasks.failures": "tasks._logging.failures",
    "tasks.handles": "tasks._api.handles",
    "tasks.records": "tasks._stored.records",
    "tasks.running": "tasks._attempt.running",
    "tasks.soft_timeout": "tasks._attempt.soft_timeout",
    "tasks.stored_schedules": "tasks._stored.stored_schedules",
    "tls": "_connections.tls",
    "tokens": "_connections.tokens",
    "watch": "_calls.watch",
}
PRESENT_PATH: Final = {f"kvorum_client.{stored}": f"kvorum_client.{present}" for stored, present in _MODULES.items()}


def keep_former_paths() -> None:
    """Enter every loaded module under its former path too. A public module calls this after its imports."""
    for former, present in PRESENT_PATH.items():
        module = sys.modules.get(present)
        if module and former not in sys.modules and not getattr(module.__spec__, "_initializing", False):
            _enter(former, module)


def _enter(former: str, module: ModuleType) -> None:
    for kind in [*vars(module).values()]:
        is_class = issubclass(type(kind), type)  # `isinstance` would load a lazy object, such as Django's settings
        if is_class and kind.__module__ == module.__name__:
            line = vars(kind).get("__firstlineno__")
            kind.__module__ = former
            if line:  # Python 3.13 forgets the line with the module, and `inspect.getsource` needs it
                kind.__firstlineno__ = line
    package, _, name = former.rpartition(".")
    if package in sys.modules:
        setattr(sys.modules[package], name, module)
        sys.modules[former] = module


class _Importer:
    """Finds and loads a former path whose module nothing has loaded yet."""

    def find_spec(self, name: str, _path: object = None, _target: object = None) -> ModuleSpec | None:
        if name == "kvorum_client.database._aio":  # an empty package, as the parent of a former path
            return ModuleSpec(name, None, is_package=True)
        return ModuleSpec(name, self) if name in PRESENT_PATH else None  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        module = import_module(PRESENT_PATH[spec.name])
        spec.loader_state = module.__spec__
        return module

    def exec_module(self, module: ModuleType) -> None:
        assert module.__spec__ is not None
        former, module.__spec__ = module.__spec__.name, module.__spec__.loader_state  # the import has replaced it
        _enter(former, module)


sys.meta_path.append(_Importer())
