"""
Celery's broker and result back end on kvorum. An application names them by its two URLs.

Each class is imported when it is asked for, so that nodes can read the stored keys without Celery.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

from kvorum_client.backends.extras import extra

if TYPE_CHECKING:
    from kvorum_client.celery._backend import Backend
    from kvorum_client.celery._transport import Transport

__all__ = ["Backend", "Transport"]


def __getattr__(name: str) -> Any:
    if name not in __all__:
        msg = f"module {__name__!r} has no attribute {name!r}"
        raise AttributeError(msg)
    with extra("celery"):
        return getattr(import_module(f"{__name__}._{name.lower()}"), name)
