"""
Generates readers of whole messages in the binary protocol from the structs of the IDL.

A reader takes the usual form only: the strict header, one struct as the only argument or result, its fields in
ascending order, each once, every required one and no unknown one. For anything else it returns None, also for a message
that is not complete, and the caller takes its general way. It allocates no more than the bytes at hand, whatever their
lengths claim, so they need no check beforehand.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Any, Final, Protocol

from kvorum_idl.strings import BULK_MIN, read_alike

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping

APPENDED_FROM: Final = 20
"""Field ids of requests from here on are kvorum's own; a client of the predecessor never sends one."""

_STRING, _STRUCT, _LIST = 11, 12, 15
_BINARY: Final = 18
"""thriftpy2's own number for ``binary``; on the wire it is a string."""
_FORMATS: Final = {2: "?", 4: "d", 8: "i", 10: "q", _STRING: "I", _BINARY: "I", _STRUCT: "", _LIST: "BI"}
"""By type, what a value begins with, as `struct` spells it."""


class Reader(Protocol):
    """A fast decoder for the Thrift messages of one method. It leaves an unusual message to the general decoder."""

    def __call__(self, data: bytes, at: int, items_max: int = 1, /) -> tuple[int, bytes, Any] | None:
        """
        Decode the message at ``data[at]``, and return its end, its raw sequence id and its content.

        Returns None for an unusual message, such as one with a list of more than ``items_max`` items.
        """
        ...


def reader(
    method: str,
    envelope: Any,
    result: Callable[[str, list[str]], str],
    names: Mapping[str, object] | None = None,
    *,
    raw: bool = False,
    bulk: Collection[str] = (),
) -> Reader:
    """
    Generate the reader of a method's calls or replies.

    Args:
        method: Its name.
        envelope: thriftpy2's struct of its arguments, or of its result.
        result: Gives the expression that makes a struct's value, from its name and those of its fields. That may
            use each field as ``{field}``, and ``{appended}``: whether one from `APPENDED_FROM` on was sent.
        names: What else the expressions use.
        raw: Leave strings as bytes, which are empty if absent.
        bulk: The names of structs whose lists begin with `read_alike`, which leaves strings as bytes.
    """
    ((field_id, (_, _, content, _)),) = envelope.thrift_spec.items()
    start = struct.pack(">HHI", 0x8001, 1 if field_id else 2, len(method)) + method.encode()
    source = _Source(result, bulk, raw=raw)
    lines = [
        f"start, seqid, head = {source.unpack(f'{len(start)}s4s3s')}",
        f"if start != {start!r} or head != {_head(_STRUCT, field_id)!r}: return None",
        f"at += {len(start) + 7}",
        *source.struct(content, "made", b"\0\0"),
        "return at, seqid, made",
    ]
    made: Reader = source.compiled(method, "data, at, items_max=1", lines, names or {})
    return made


def elements_reader(
    kind: Any, result: Callable[[str, list[str]], str], names: Mapping[str, object], *, bulk: Collection[str]
) -> Callable[[bytes, int, int], tuple[list[Any], int] | None]:
    """Generate a raw reader of so many structs of a list from ``data[at]`` on. It gives them, and where they end."""
    source = _Source(result, bulk, raw=True)
    lines = [*source.elements(_STRUCT, [kind], "made"), "return made, at"]
    return source.compiled(kind.__name__, "data, at, size", lines, names)


def _head(kind: int, field_id: int) -> bytes:
    return struct.pack(">BH", _wire_type(kind), field_id)


def _wire_type(kind: int) -> int:
    return _STRING if kind == _BINARY else kind


def _indented(lines: Iterator[str] | list[str]) -> list[str]:
    return [" " + line for line in lines]


class _Source:
    """Lines that read at ``data[at]`` and move on. A slice past the end is noticed by whatever is read after it."""

    def __init__(self, result: Callable[[str, list[str]], str], bulk: Collection[str], *, raw: bool) -> None:
        self._bulk = bulk
        self._result = result
        self._raw = raw
        self.names: dict[str, object] = {"read_alike": read_alike, "errors": (struct.error, UnicodeDecodeError)}

    def compiled(self, name: str, parameters: str, lines: list[str], names: Mapping[str, object]) -> Callable[..., Any]:
        text = [f"def read({parameters}):", " try:", *_indented(_indented(lines)), " except errors: return None"]
        scope: dict[str, Any] = {**names, **self.names}
        exec(compile("\n".join(text), f"<reader of {name}>", "exec"), scope)  # noqa: S102 - made of the IDL alone
        made: Callable[..., Any] = scope["read"]
        return made

    def unpack(self, layout: str) -> str:
        name = "unpack_" + layout.replace("?", "bool")
        self.names[name] = struct.Struct(">" + layout).unpack_from
        return f"{name}(data, at)"

    def struct(self, kind: Any, target: str, end: bytes = b"\0") -> Iterator[str]:
        defaults = dict(kind.default_spec)
        variables = {name: f"{target}_{name}" for name in defaults}
        appended = "False"
        peeked = False  # `head` holds the three bytes at `at`
        for field_id, (field_type, name, *inner, required) in sorted(kind.thrift_spec.items()):
            variable, head = variables[name], _head(field_type, field_id)
            if field_id >= APPENDED_FROM and appended == "False" and "{appended}" in self._made(kind):
                appended = f"{target}_appended"
                yield f"{appended} = data[at:at + 1] != b'\\0'"
            if required:
                yield from self._value(field_type, inner, variable, head)
            else:
                if not peeked:
                    yield "head = data[at:at + 3]"
                yield f"if head == {head!r}:"
                yield from _indented([*self._value(field_type, inner, variable, b"", 3), "head = data[at:at + 3]"])
                yield f"else: {variable} = {b'' if self._raw and field_type == _STRING else defaults[name]!r}"
            peeked = not required
        yield f"if data[at:at + {len(end)}] != {end!r}: return None"
        yield f"at += {len(end)}"
        yield f"{target} = {self._made(kind).format(appended=appended, **variables)}"

    def _made(self, kind: Any) -> str:
        return self._result(kind.__name__, [name for name, _ in kind.default_spec])

    def _value(self, kind: int, inner: list[Any], target: str, head: bytes = b"", skip: int = 0) -> Iterator[str]:
        """Read a value after a head that must be there, or after bytes that were looked at."""
        layout = ("3s" if head else "x" * skip) + _FORMATS[kind]
        size = struct.calcsize(">" + layout)
        parts = {_STRING: "size,", _BINARY: "size,", _STRUCT: "", _LIST: "element, size"}.get(kind, f"{target},")
        if head:
            yield f"head, {parts} = {self.unpack(layout)}"
            yield f"if head != {head!r}: return None"
        elif parts:
            yield f"{parts} = {self.unpack(layout)}"
        if kind in (_STRING, _BINARY):
            yield f"start = at + {size}; at = start + size"
            yield f"{target} = data[start:at]" + (".decode()" if kind == _STRING and not self._raw else "")
            return
        if size:
            yield f"at += {size}"
        if kind == _STRUCT:
            yield from self.struct(inner[0], target)
        elif kind == _LIST:
            yield from self._list(inner, target)

    def _list(self, inner: list[Any], target: str) -> Iterator[str]:
        """Read a list, after its head."""
        element, *of_element = inner[0] if isinstance(inner[0], tuple) else inner
        yield f"if element != {_wire_type(element)} or size > items_max: return None"
        yield from self.elements(element, of_element, target)

    def elements(self, kind: int, inner: list[Any], target: str) -> Iterator[str]:
        """Read ``size`` elements of a list."""
        one = [*self._value(kind, inner, f"{target}_")]
        yield f"{target} = []"
        if kind == _STRUCT and inner[0].__name__ in self._bulk:
            alike = f"{target}, at = read_alike({target}_, data, begin, at, count)"
            yield f"if size >= {BULK_MIN}:"
            yield from _indented(["begin, count = at, size", *one, alike, f"size = count - len({target})"])
        yield "for _ in range(size):"
        yield from _indented([*one, f"{target}.append({target}_)"])
