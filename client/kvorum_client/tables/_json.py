"""Values as the JSON of a row has them."""

from __future__ import annotations

import base64
import json
from typing import TYPE_CHECKING, Any, Final, Literal

from pydantic import TypeAdapter

if TYPE_CHECKING:
    from collections.abc import Callable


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
