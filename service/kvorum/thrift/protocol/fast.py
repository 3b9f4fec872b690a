"""
Decodes calls in the form that clients really send, without the scanner's walk or thriftpy2.

The readers are generated from the IDL; `kvorum_idl.readers` says which form they take. They return None for anything
else, and never refuse: judging is the scanner's work. ``codec`` decodes every message to the very same request; a
property test holds the two equal.
"""

from __future__ import annotations

from functools import cache

from kvorum.thrift.protocol.codec import ARGUMENTS, BULK_STRUCTS, REQUESTS, tuple_type
from kvorum_idl.readers import Reader, reader


@cache
def request_reader(method: str) -> Reader:
    """Reads a call to what `codec.decode_request` gives; for get and setKey to a plain tuple, which costs less."""
    request = REQUESTS[method]
    elements = [spec[2][1] for spec in request.thrift_spec.values() if isinstance(spec[2], tuple)]
    types = {kind.__name__: tuple_type(kind) for kind in (request, *elements)}

    def made(name: str, _: list[str]) -> str:
        values = "".join(f"{{{field}}}, " for field in types[name]._fields)
        return f"({values})" if method in ("get", "setKey") else f"new({name}, ({values}))"

    return reader(method, ARGUMENTS[method], made, {"new": tuple.__new__, **types}, raw=True, bulk=BULK_STRUCTS)
