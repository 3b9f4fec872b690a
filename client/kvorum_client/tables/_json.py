"""Values as the JSON of a row has them, and the sort keys that this JSON doesn't tell."""

from __future__ import annotations

import base64
import functools
import json
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, Literal

from pydantic import TypeAdapter

from kvorum_client._base.interrupts import pass_on
from kvorum_client.tables._order import sort_key
from kvorum_client.tables._values import fields_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

_BYTES_BEGIN: Final = b'{"$bytes":'
_BYTES: Final = "$bytes"
_ANY: Final[TypeAdapter[Any]] = TypeAdapter(Any, config={"ser_json_inf_nan": "constants"})

to_text: Final = _ANY.dump_json


def validated(validator: Any, text: bytes, extra: Literal["ignore", "forbid"] | None = None) -> Any:
    """What a validator of pydantic makes of the JSON of a row."""
    if _BYTES_BEGIN in text:
        fields = json.loads(text, object_hook=_without_tag)
        return validator.validate_python(fields, strict=False, by_alias=False, by_name=True, extra=extra)
    return validator.validate_json(text, by_alias=False, by_name=True, extra=extra)


def as_null(_: object) -> None:
    """The JSON of an object that pydantic can't write. The comparison with the read then names its field."""


def is_same_json(one: Any, other: Any) -> bool:
    """Python takes True for 1, but JSON does not."""
    if isinstance(one, list) and isinstance(other, list):
        return len(one) == len(other) and all(map(is_same_json, one, other, strict=True))
    if isinstance(one, dict) and isinstance(other, dict):
        return one.keys() == other.keys() and all(is_same_json(one[name], other[name]) for name in one)
    return bool(one == other) and (type(one) is bool) == (type(other) is bool)


def is_object(value: Any) -> bool:
    """Whether JSON has members. An object that stands for bytes has none."""
    return isinstance(value, dict) and value.keys() != {_BYTES}


def shown(value: Any, fallback: Callable[[object], None] | None = None) -> Any:
    """A value as JSON has it."""
    return json.loads(_ANY.dump_json(_with_tags(value), by_alias=False, fallback=fallback))


def _with_tags(value: Any) -> Any:
    """Replace the bytes that are no UTF-8, which pydantic cannot write as JSON, by objects."""
    if isinstance(value, dict):
        return {name: _with_tags(inner) for name, inner in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return [_with_tags(inner) for inner in value]
    if isinstance(value, bytes) and value.decode(errors="ignore").encode() != value:
        return {_BYTES: base64.b64encode(value).decode()}
    return value


def _without_tag(found: dict[str, Any]) -> Any:
    return base64.b64decode(found[_BYTES]) if found.keys() == {_BYTES} else found


@functools.lru_cache(maxsize=1024)
def _unwritten(cls: Any) -> dict[str, None]:
    """How an index sees the fields of a model if pydantic leaves them out, as it does computed ones."""
    return {name: None for name, field in fields_of(cls).items() if not field.exclude}


def _is_plain(value: Any, written: Any) -> bool:
    """Whether there are no sort keys in a value: its JSON is a list, or that very value."""
    return type(written) is list or (type(value) is type(written) and value == written)


def _differs(value: Any, written: Any) -> bool:
    """Whether a single value is another one than its JSON. Python takes True for 1, but an index does not."""
    return not isinstance(written, list | dict) and (
        value != written or (type(value) is bool) != (type(written) is bool)
    )


def sort_keys(value: Any, written: Any, path: str) -> Iterator[tuple[str, str]]:
    """The items of `Row.sort` for a value, which JSON shows as ``written``."""
    cls: Any = type(value)
    if isinstance(written, dict | None) and (unwritten := _unwritten(cls)):
        for name, inner in (unwritten | (written or {})).items():
            if not _is_plain(held := getattr(value, name, inner), inner):
                yield from sort_keys(held, inner, f"{path}.{name}" if path else name)
    elif isinstance(value, bytes) or _differs(value, written):
        with suppress(TypeError):  # such as a URL, which sorts as its text
            try:
                yield path, sort_key(value).hex()
            except ValueError as error:
                pass_on(error)
                yield path, ""
