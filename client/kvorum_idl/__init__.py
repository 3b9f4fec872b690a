"""
The public Thrift contract of kvorum: the IDL, its `methods` and `values`; all that client and service share.

Structs and the service are attributes of this package (``kvorum_idl.GetRequest``, ``kvorum_idl.TransactionalKV``). They
are imported at first use from `kvstore_thrift`, which is generated from ``kvstore.thrift``.
"""

from __future__ import annotations

from functools import lru_cache
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from types import ModuleType

IDL_PATH = Path(__file__).with_name("kvstore.thrift")
"""The path of the Thrift IDL file, for any Thrift compiler."""


@lru_cache(maxsize=1)
def load() -> ModuleType:
    """The module that holds every struct and ``TransactionalKV``; its thriftpy2 brings half of the standard library."""
    return import_module("kvorum_idl.kvstore_thrift")


def __getattr__(name: str) -> object:
    """Look a struct or the service up in the loaded IDL."""
    if name.startswith("__"):
        raise AttributeError(name)
    return getattr(load(), name)
