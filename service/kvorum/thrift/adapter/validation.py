"""
The checks that need nothing but the request (contract section 3.1, steps 1 and 4 to 7).

Texts name the cause and the next step and hold no key contents. Refusing raises; requests in order pay nothing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NoReturn

from kvorum.core.errors import ErrorCode, RequestRefusedError
from kvorum.core.limits import FAMILY_BYTES_MAX, KEY_TTL_MS_MAX, KEY_TTL_MS_MIN, TTL_MS_MAX, TTL_MS_MIN
from kvorum.core.operations import (
    BINDABLE_KINDS,
    CONSISTENCY_ALIASES,
    DEFAULT_FAMILY,
    DEFAULT_FAMILY_NAME,
    TIMED_KINDS,
    bound,
)
from kvorum_idl.values import CLIENT_ID_BYTES, STAMP_BYTES

if TYPE_CHECKING:
    from kvorum.core.operations import Mutation
    from kvorum.thrift.protocol.codec import Request

LEVELS: Final = {name.encode(): level for name, level in CONSISTENCY_ALIASES.items()}
"""The usual spellings of the consistency levels, as they are on the wire."""


def refuse(code: str, text: str) -> NoReturn:
    """Refuse the request."""
    raise RequestRefusedError(code, text)


def refuse_missing(path: str) -> NoReturn:
    """Refuse a request whose required field is absent or has another type."""
    refuse(ErrorCode.BAD_REQUEST, f"required field {path} is missing or has another type than the contract says")


def check_required(request: Request, path: str = "") -> None:
    """Refuse a request, or a struct in it, without its required fields."""
    for name in request.required:
        if getattr(request, name) is None:
            refuse_missing(path + name)


def checked_family(raw: bytes) -> bytes:
    """Give the family a name stands for; `default` and the empty name are the default family."""
    if not raw or raw == DEFAULT_FAMILY_NAME:
        return DEFAULT_FAMILY
    if len(raw) > FAMILY_BYTES_MAX:
        refuse(ErrorCode.INVALID_ARGUMENT, f"column_family has {len(raw)} bytes, more than {FAMILY_BYTES_MAX}")
    try:
        raw.decode()
    except UnicodeDecodeError:
        refuse(ErrorCode.INVALID_ARGUMENT, "column_family is not UTF-8")
    return raw


def checked_level(raw: bytes) -> str:
    """Give the consistency level a non-empty name stands for."""
    level = CONSISTENCY_ALIASES.get(raw.decode(errors="replace").lower())
    if level is None:
        allowed = ", ".join(sorted(CONSISTENCY_ALIASES))
        refuse(ErrorCode.INVALID_ARGUMENT, f"unknown consistency level; allowed: {allowed}")
    return level


def deadline_of(received: float, timeout_s: float, deadline_ms: int | None) -> float:
    """Give the moment by which a request must be answered."""
    if deadline_ms is None:
        return received + timeout_s
    if deadline_ms <= 0:
        refuse(ErrorCode.INVALID_ARGUMENT, f"deadline_ms is {deadline_ms}; it must be positive, or absent")
    return received + min(timeout_s, deadline_ms / 1000)


def checked_identity(client_id: bytes | None, request_id: int | None) -> tuple[bytes, int] | None:
    """Refuse half an idempotency pair or one out of shape; None if there is none."""
    if client_id is None and request_id is None:
        return None
    if client_id is None or request_id is None:
        refuse(ErrorCode.INVALID_ARGUMENT, "client_id and request_id must be given together, or neither")
    if len(client_id) != CLIENT_ID_BYTES:
        text = f"client_id has {len(client_id)} bytes; it must have exactly {CLIENT_ID_BYTES}"
        refuse(ErrorCode.INVALID_ARGUMENT, text)
    if request_id < 0:
        refuse(ErrorCode.INVALID_ARGUMENT, "request_id is negative; it must be 0 or more")
    return client_id, request_id


def check_cluster_version(present: int, needed: int, what: str) -> None:
    """Refuse what some members of the cluster could not apply yet."""
    if present < needed:
        text = (
            f"{what} needs cluster version {needed}, and this cluster is at {present}; it rises once all members run a "
            "release that knows it: kvorum status says who holds it back"
        )
        refuse(ErrorCode.UNAVAILABLE, text)


def check_version(version: int, name: str = "read_version") -> None:
    """Refuse a negative version."""
    if version < 0:
        refuse(ErrorCode.INVALID_ARGUMENT, f"{name} is negative; take one from getReadVersion")


def checked_ttl(ttl_ms: int) -> int:
    """Refuse a time to live of a lease that is too short or too long."""
    if not TTL_MS_MIN <= ttl_ms <= TTL_MS_MAX:
        text = f"ttl_ms is {ttl_ms}; allowed are {TTL_MS_MIN} (a second) to {TTL_MS_MAX} (a year)"
        refuse(ErrorCode.INVALID_ARGUMENT, text)
    return ttl_ms


def checked_lease(lease_id: int, path: str = "lease_id") -> int:
    """Refuse what cannot be the id of a lease."""
    if lease_id <= 0:
        refuse(ErrorCode.INVALID_ARGUMENT, f"{path} is {lease_id}; take one from grantLease")
    return lease_id


def bind_checked(mutation: Mutation, lease_id: int | None, ttl_ms: int | None, path: str = "") -> Mutation:
    """The mutation with what its key is to end with, if anything."""
    if lease_id is None and ttl_ms is None:
        return mutation
    if lease_id is not None and ttl_ms is not None:
        refuse(ErrorCode.INVALID_ARGUMENT, f"{path}lease_id and ttl_ms exclude each other: give one of them")
    if mutation.kind not in BINDABLE_KINDS and (lease_id is not None or mutation.kind not in TIMED_KINDS):
        text = f"{path}lease_id and ttl_ms go with a key that is set, ttl_ms also with INCREMENT and EXPIRE"
        refuse(ErrorCode.INVALID_OPERATION, text)
    if lease_id is not None:
        return bound(mutation, lease_id=checked_lease(lease_id, f"{path}lease_id"))
    assert ttl_ms is not None
    if not KEY_TTL_MS_MIN <= ttl_ms <= KEY_TTL_MS_MAX:
        text = f"{path}ttl_ms is {ttl_ms}; allowed are {KEY_TTL_MS_MIN} (0.1 s) to {KEY_TTL_MS_MAX} (ten years)"
        refuse(ErrorCode.INVALID_ARGUMENT, text)
    return bound(mutation, ttl_ms=ttl_ms)


def check_key(key: bytes, bytes_max: int, path: str = "key") -> None:
    """Refuse an empty or overlong key."""
    if not key:
        refuse(ErrorCode.INVALID_KEY, f"{path}: key cannot be empty")
    if len(key) > bytes_max:
        refuse(ErrorCode.INVALID_KEY, f"{path}: key has {len(key)} bytes; at most {bytes_max} are allowed")


def check_value(value: bytes, bytes_max: int, path: str = "value") -> None:
    """Refuse a value that is too large."""
    if len(value) > bytes_max:
        refuse(ErrorCode.TOO_LARGE, f"{path}: value has {len(value)} bytes; at most {bytes_max} are allowed; split it")


def check_stamp(buffer: bytes, path: str) -> None:
    """Refuse a buffer that has no room for a versionstamp."""
    if len(buffer) < STAMP_BYTES:
        text = f"{path} has {len(buffer)} bytes; it needs at least {STAMP_BYTES} bytes, the last of which are stamped"
        refuse(ErrorCode.INVALID_OPERATION, text)
