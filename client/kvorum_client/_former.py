"""
The paths that modules had before they moved into rooms.

Imports, pickles and dotted paths in settings still use them. A former path gives the very same module as the present
one. Classes keep the former path as their ``__module__``, because dead letters, logs and pickles record it, and
programs of earlier releases read those.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from types import ModuleType

_MOVES: Final = (  # the former package, the room, and the modules that moved
    ("", "._base", "arguments counters inline interrupts lookup retry"),
    ("", "._connections", "connection line pool structs tls tokens wire"),
    ("", "._core", "identity survey"),
    ("", "._topology", "leader waiting"),
    ("", "._calls", "batches calls direct inquiries moments sessions starts watch"),
    ("", "._transactions", "atomic attempts contention overlay transaction"),
    ("", "._api", "client inspection notation past reads"),
    (".database", "._base", "beside_gevent"),
    (".database", ".database._aio", "aio aio_transaction changes given joining leases pending renewal swap"),
    (".database", ".database._aio", "cbor codecs embedded owned url"),
    (".database", ".database._blocking", "blocking blocking_leases blocking_transaction bridge loop_thread"),
    (".tasks", ".tasks._stored", "errors joins purging records schedules steps store stored_schedules tally totals"),
    (".tasks", ".tasks._logging", "failures logs scopes"),
    (".tasks", ".tasks._api", "app handles hooks schedule_calls settings waiters"),
    (".tasks", ".tasks._attempt", "progress running soft_timeout stacks stopwatch"),
    (".tasks", ".tasks._parent", "chores engine heads line slots"),
    (".tasks", ".tasks._processes", "child children forker inherited leftovers program reports spawn"),
    # Newer modules with public classes. Their pickles and logs must not record a room either.
    (".database", ".database._aio", "mirror mirror_snapshot"),
    (".database", ".database._blocking", "blocking_mirror"),
)
_OF_BACKENDS: Final = {  # private, but the pickles or the tests of 0.8.0 name them
    "_django_sessions": "backends._django.sessions",
    "_entries": "backends._caches.durable.entries",
    "_inbox": "backends._messages.inbox",
    "_ledger": "backends._caches.durable.ledger",
    "_lock": "backends._django.lock",
    "_memory": "backends._caches.memory.entries",
    "_patterns": "backends._django.patterns",
    "_places": "_sharing.relative_paths",
    "_settings": "backends._base.settings",
    "_space": "backends._base.store_space",
    "_sweep": "backends._caches.durable.eviction",
    "_sweeper": "backends._caches.durable.sweeper",
    "_topics": "backends._messages.topics",
}
PRESENT_PATH: Final = {
    f"kvorum_client{package}.{name}": f"kvorum_client{room}.{name}"
    for package, room, names in _MOVES
    for name in names.split()
} | {f"kvorum_client.backends.{former}": f"kvorum_client.{present}" for former, present in _OF_BACKENDS.items()}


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
