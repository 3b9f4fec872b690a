"""Writes `kvstore_thrift` from ``kvstore.thrift``. Run ``python -m kvorum_idl._generate`` after changing the IDL."""

from __future__ import annotations

import re
from typing import Any, Final

import thriftpy2

from kvorum_idl import IDL_PATH

TARGET: Final = IDL_PATH.with_name("kvstore_thrift.py")
_HEAD: Final = '''\
"""Generated from ``kvstore.thrift`` by ``python -m kvorum_idl._generate``. Do not edit."""

# ruff: noqa: D101, E501, N815, Q000, RUF012
# fmt: off
from kvorum_idl._struct import struct
'''


def _definition(kind: Any) -> str:
    fields = re.sub(r"<class '\w+\.(\w+)'>", r"\1", repr(kind.thrift_spec))
    defaults = "".join(f", {name}={value!r}" for name, value in kind.default_spec if value is not None)
    return f"{kind.__name__} = struct({kind.__name__!r}, {fields}{defaults})"


def source() -> str:
    """The text of the module. The IDL must declare a struct before its first use."""
    idl: Any = thriftpy2.load(str(IDL_PATH))
    service = idl.TransactionalKV
    envelopes = [getattr(service, f"{name}_{part}") for name in service.thrift_services for part in ("args", "result")]
    lines = [
        _HEAD,
        *map(_definition, idl.__thrift_meta__["structs"]),
        "\n\nclass TransactionalKV:",
        f"    thrift_services = {service.thrift_services!r}",
        *(f"    {_definition(kind)}" for kind in envelopes),
    ]
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    TARGET.write_text(source(), encoding="utf-8")
