"""Makes the classes of `kvstore_thrift`, in the form that thriftpy2's parser gives them."""

from __future__ import annotations

from typing import Any

from thriftpy2.thrift import TPayload, gen_init


class _Struct(TPayload):
    oneway = False
    """thriftpy2's client asks the result of a method for it."""

    def __init__(self, *values: object, **fields: object) -> None:
        """Compile the real constructor at the first use, since a process uses few of the structs."""
        kind: Any = type(self)
        gen_init(kind, default_spec=kind.default_spec)
        kind.__init__(self, *values, **fields)


def struct(name: str, fields: dict[int, tuple[Any, ...]], /, **defaults: object) -> Any:
    """The class of a struct; ``fields`` is its ``thrift_spec``."""
    kind: Any = type(name, (_Struct,), {"__module__": "kvorum_idl.kvstore_thrift", "thrift_spec": fields})
    kind.default_spec = [(field[1], defaults.get(field[1])) for field in fields.values()]
    return kind
