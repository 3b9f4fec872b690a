"""
kvorum: a transactional key-value store kept by consensus.

Start with `connect`. ``__all__`` lists the public API, and `kvorum.testing` has helpers for tests. All other modules
belong to the server and are private; to study the server, start at `kvorum.core`.
"""

from __future__ import annotations

import atexit
import contextlib
import sys
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from kvorum_client.database import *  # noqa: F403
    from kvorum_client.queues import *  # noqa: F403
    from kvorum_client.recipes import *  # noqa: F403
    from kvorum_client.tables import *  # noqa: F403
    from kvorum_client.tasks import *  # noqa: F403

__version__ = "0.15.0"
_PACKAGES = (
    "kvorum_client.database",
    "kvorum_client.recipes",
    "kvorum_client.queues",
    "kvorum_client.tasks",
    "kvorum_client.tables",
)
_FUNCTIONS = ("connect", "connect_async", "current_job", "outside_transaction", "report_progress", "transactional")

# An embedded node needs this module, which cannot be imported any more once the main thread has ended.
with contextlib.suppress(RuntimeError):
    __import__("concurrent.futures.thread")


@atexit.register
def _halt_embedded() -> None:
    """Registered at the import, so that it runs after the program's own exit handlers, which may use a database."""
    if halt_all := getattr(sys.modules.get("kvorum.embedded.node"), "halt_all", None):
        halt_all()


def __getattr__(name: str) -> Any:
    """Bring the client when its first name, or the list of them, is asked for: the server does not need it."""
    if name in _FUNCTIONS or name == "__all__" or name[:1].isupper():
        from importlib import import_module  # noqa: PLC0415

        names: list[str] = []
        for package in map(import_module, _PACKAGES):
            if name in package.__all__:
                return getattr(package, name)
            names += package.__all__
        if name == "__all__":
            return names
    msg = f"module 'kvorum' has no attribute {name!r}"
    raise AttributeError(msg)


def __dir__() -> list[str]:
    """The public names, without the server's packages."""
    return [*__getattr__("__all__"), *(name for name in globals() if name.startswith("__"))]
