"""
Checks of what callers pass in, made before anything is sent or kept.

Keys and values become ``bytes`` first. To Python a ``str`` is another key than its bytes, to the cluster it is the same
one; a ``bytearray`` or ``memoryview`` may still change after the call.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from numbers import Real
from typing import Final

from kvorum_client.errors import InvalidRequestError

type Data = bytes | bytearray | memoryview | str
"""A key, a value or a bound. Text is written as UTF-8; results are always ``bytes``."""

FAMILY_BYTES_MAX: Final = 255
SECONDS_MAX: Final = 1e12
"""Whatever is above has no place in the request; the cluster's own bound is ten years."""


def as_bytes(name: str, value: object) -> bytes:
    """
    A key, a value or a bound as the cluster takes it; a buffer is copied.

    Raises:
        TypeError: It is no `Data`.
        InvalidRequestError: It is text that UTF-8 cannot hold.
    """
    if isinstance(value, bytes):
        return value
    if isinstance(value, bytearray | memoryview):
        return bytes(value)
    if not isinstance(value, str):
        text = f"{name} must be bytes, bytearray, memoryview or str, not {type(value).__name__}"
        raise TypeError(text)
    try:
        return value.encode()
    except UnicodeEncodeError as problem:
        text = f"{name} cannot be written as UTF-8: {problem}"
        raise InvalidRequestError(text) from problem


def as_keys(keys: object) -> list[bytes]:
    """
    Several keys as the cluster takes them.

    Raises:
        TypeError: It is a single key, or no collection of keys.
    """
    if isinstance(keys, bytes | bytearray | memoryview | str) or not isinstance(keys, Iterable):
        text = f"keys must be a list of keys, not {type(keys).__name__}"
        raise TypeError(text)
    return [as_bytes("key", key) for key in keys]


def as_range(begin: object, end: object, limit: int | None = None) -> tuple[bytes, bytes | None]:
    """
    The bounds of a range, of which the upper one may be None; also checks how many pairs are wanted.

    Raises:
        TypeError: A bound is no `Data`, or the limit is no integer.
        InvalidRequestError: The limit is negative.
    """
    check_integer("limit", limit)
    if limit is not None and limit < 0:
        text = "limit must not be negative; None means no limit"
        raise InvalidRequestError(text)
    return as_bytes("begin", begin), None if end is None else as_bytes("end", end)


def end_of_prefix(prefix: bytes) -> bytes | None:
    """The first key after all that begin like this; None if there is none."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes((stem[-1] + 1,)) if stem else None


def check_integer(name: str, number: object) -> None:
    """
    Check a version or a limit, which may be None.

    Raises:
        TypeError: It is no integer.
    """
    if not isinstance(number, int | None):
        text = f"{name} must be int or None, not {type(number).__name__}"
        raise TypeError(text)


def check_seconds(name: str, seconds: object) -> None:
    """
    Check a timeout or an age.

    Raises:
        TypeError: It is no number.
    """
    if not isinstance(seconds, int | float | Real):
        text = f"{name} must be a number of seconds, not {type(seconds).__name__}"
        raise TypeError(text)


def check_family(family: object) -> None:
    """
    Check the name of a column family; None and the empty name are the default one.

    Raises:
        TypeError: It is neither str nor None.
        InvalidRequestError: It has more than 255 bytes, or is no text.
    """
    if family is None:
        return
    if not isinstance(family, str):
        text = f"family must be str or None, not {type(family).__name__}"
        raise TypeError(text)
    try:
        size = len(family) if family.isascii() else len(family.encode())
    except UnicodeEncodeError as problem:
        text = f"the family's name cannot be written as UTF-8: {problem}"
        raise InvalidRequestError(text) from problem
    if size > FAMILY_BYTES_MAX:
        text = f"a family's name has at most {FAMILY_BYTES_MAX} bytes, this one has {size}"
        raise InvalidRequestError(text)


def milliseconds(name: str, seconds: float) -> int:
    """
    A time to live as the cluster takes it.

    Raises:
        TypeError: It is no number.
        InvalidRequestError: It is not above 0, or no time at all.
    """
    check_seconds(name, seconds)
    if not 0 < seconds < SECONDS_MAX:
        text = (
            f"{name} is {seconds}; it must be a number of seconds above 0, at most a year for a lease and ten for a key"
        )
        raise InvalidRequestError(text)
    return math.ceil(seconds * 1000)


def binding(lease: object, ttl_s: float | None, *, keep_ttl: bool = False) -> dict[str, object]:
    """
    Fields that say what a key ends with; none if nothing does.

    Raises:
        TypeError: One of them is no number.
        InvalidRequestError: Several are given.
    """
    if keep_ttl and (lease is not None or ttl_s is not None):
        text = "keep_ttl excludes lease and ttl_s: give one of them"
        raise InvalidRequestError(text)
    if lease is None:
        return {} if ttl_s is None else {"ttl_ms": milliseconds("ttl_s", ttl_s)}
    if ttl_s is not None:
        text = "a key ends with a lease or after ttl_s: give one of them"
        raise InvalidRequestError(text)
    if not isinstance(lease, int):
        text = f"lease must be the id of a lease, not {type(lease).__name__}"
        raise TypeError(text)
    return {"lease_id": lease}
