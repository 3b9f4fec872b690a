"""What programs pass to a database, in the form that the client takes. Errors use the names that the program wrote."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final, Protocol

from kvorum_client._api.reads import AGE_MAX_S
from kvorum_client._base.arguments import check_seconds
from kvorum_client.errors import InvalidRequestError
from kvorum_client.tuples import Versionstamp, pack

if TYPE_CHECKING:
    from types import EllipsisType

    from kvorum_client.subspace import Key, Subspace

type Seconds = float | timedelta
type Pairs = Mapping[Any, Any] | Iterable[tuple[Any, Any]]
"""A dict, or keys with their values."""
type Bound = Key | EllipsisType
"""A bound of ``clear``. The default is ``...``, which an unset variable cannot be taken for."""

KEY_TTL: Final = (0.1, 3660 * 86_400, "0.1 s to ten years")
LEASE_TTL: Final = (1, 366 * 86_400, "a second to a year")
"""The minimum and maximum TTL in seconds, and the same in words for error messages."""

_STAMP: Final = pack((Versionstamp(bytes(10)),))
"""The cluster writes over its last ten bytes: the commit's version ends ``transaction``, the position is ``user``."""


class HasId(Protocol):
    """A lease of either face."""

    @property
    def id(self) -> int:
        """The number that identifies the lease in the cluster."""
        ...


def seconds_of(name: str, given: Seconds) -> float:
    """Convert a number or a timedelta to seconds. ``name`` is the argument's name, for error messages."""
    if isinstance(given, timedelta):
        return given.total_seconds()
    check_seconds(name, given)
    return given


def ttl_of(ttl: Seconds, bounds: tuple[float, float, str] = KEY_TTL) -> float:
    """Convert a TTL to seconds, and check it against ``bounds``: `KEY_TTL`, or `LEASE_TTL` for a lease or a lock."""
    seconds = seconds_of("ttl", ttl)
    shortest, longest, text = bounds
    if not shortest - 0.001 < seconds <= longest:  # it is rounded up to milliseconds
        msg = f"ttl is {seconds} s; it must be {text}"
        raise InvalidRequestError(msg)
    return seconds


def timeout_of(timeout: Seconds | None) -> float | None:
    """Convert a timeout to seconds; None stays None. Raises InvalidRequestError for NaN."""
    if timeout is None:
        return None
    seconds = seconds_of("timeout", timeout)
    if math.isnan(seconds):
        msg = "timeout is nan; it must be a number of seconds, or None"
        raise InvalidRequestError(msg)
    return seconds


def age_of(max_age: Seconds | None) -> float | None:
    """Seconds that an answer may be old."""
    if max_age is None:
        return None
    seconds = seconds_of("max_age", max_age)
    if not 0 <= seconds <= AGE_MAX_S:
        msg = f"max_age must be 0 to {AGE_MAX_S:g} seconds, not {seconds}"
        raise InvalidRequestError(msg)
    return seconds


def lifetime(ttl: Seconds | None, lease: HasId | None, *, keep_ttl: bool = False) -> dict[str, Any]:
    """The options of a write that say what its key ends with."""
    if keep_ttl:
        if ttl is not None or lease is not None:
            msg = "keep_ttl excludes ttl and lease: give one of them"
            raise InvalidRequestError(msg)
        return {"keep_ttl": True}
    if lease is None:
        return {} if ttl is None else {"ttl_s": ttl_of(ttl)}
    if not hasattr(lease, "id"):
        msg = f"lease must be what db.lease(...) gives, not {type(lease).__name__}"
        raise TypeError(msg)
    if ttl is not None:
        msg = "a key ends with a lease or after ttl: give one of them"
        raise InvalidRequestError(msg)
    return {"lease": lease.id}


def keys_of(keys: Iterable[Key]) -> list[Key]:
    """Several keys. One key must not be taken apart into several."""
    if isinstance(keys, str | bytes | tuple):
        msg = f"give a list of keys: a {type(keys).__name__} is one key"
        raise TypeError(msg)
    return list(keys)


def pairs_of(pairs: Pairs) -> list[tuple[Key, Any]]:
    """Keys with their values."""
    found: list[Any] = [*(pairs.items() if isinstance(pairs, Mapping) else pairs)]
    if not all(isinstance(pair, tuple | list) and len(pair) == 2 for pair in found):
        msg = "give a dict, or a list of (key, value)"
        raise TypeError(msg)
    return found


def bounds_to_clear(**bounds: Bound) -> dict[str, Key]:
    """The bounds that ``clear`` was given. One that is None or empty would not limit what is deleted."""
    given = {name: bound for name, bound in bounds.items() if bound is not ...}
    for name, bound in given.items():
        parts = [*bound] if isinstance(bound, tuple | list) else [bound]
        is_empty = parts[-1:] in ([""], [b""]) if name == "prefix" else parts in ([], [""], [b""])
        if bound is None or is_empty:
            msg = (
                f"clear got {name}={bound!r}: is a variable not set? If you mean no such limit, leave {name} out: "
                'clear("user") deletes all keys below "user", and clear() deletes all keys'
            )
            raise (TypeError if bound is None else ValueError)(msg)
    return given


def to_be_stamped(space: Subspace, start: Key) -> bytes:
    """A key whose last element the commit makes a versionstamp."""
    return space.pack(start) + _STAMP
