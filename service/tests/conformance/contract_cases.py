"""The contract as cases: what is sent and what must come back, the same for every client and at every node."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

ABSENT: Final = object()
"""The field is not in the reply."""

SOME: Final = object()
"""The field is there, with any value."""


@dataclass
class Saved:
    """A number of an earlier reply."""

    name: str
    plus: int = 0


@dataclass
class Struct:
    """A struct of the IDL."""

    name: str
    fields: dict[str, Any]


@dataclass
class Step:
    """One call."""

    section: str
    """Of docs/contract.md."""
    method: str
    request: dict[str, Any]
    expected: dict[str, Any] = field(default_factory=dict)
    save: tuple[str, str] | None = None
    """A name, and the field of the reply to keep under it."""


def set_(key: bytes, value: bytes = b"v", kind: str = "set", **more: Any) -> Struct:
    """An operation of a commit."""
    return Struct("Operation", {"type": kind, "key": key, "value": value, **more})


def pairs(*found: tuple[bytes, bytes]) -> list[dict[str, bytes]]:
    """Pairs of a range reply."""
    return [{"key": key, "value": value} for key, value in found]


def refused(code: str) -> dict[str, Any]:
    """What a failed reply has."""
    return {"error": SOME, "error_code": code}


OK: Final = {"success": True, "error": ABSENT, "error_code": ABSENT}


def steps(k: bytes) -> Iterator[Step]:
    """All cases in order, with keys that begin with ``k`` and sort before every other such beginning."""
    yield Step("3.2", "ping", {"message": b"\xff\x00", "timestamp": -7}, {"message": b"\xff\x00", "timestamp": -7})
    yield Step("3.2", "ping", {}, {"message": b"pong", "timestamp": 0, "server_timestamp": SOME})
    yield Step(
        "3.2", "get", {"key": k + b"none"}, {"found": False, "value": b"", "error": ABSENT, "error_code": ABSENT}
    )
    yield Step("3.2", "get", {"key": k, "column_family": "nowhere"}, {"found": False, "error": ABSENT})
    yield Step("3.2", "get", {"key": b""}, {"found": False, **refused("INVALID_KEY")})
    yield Step("3.2", "setKey", {"key": k + b"a", "value": b"\x00\xff"}, OK)
    yield Step("3.2", "get", {"key": k + b"a"}, {"found": True, "value": b"\x00\xff"})
    yield Step("3.2", "setKey", {"key": k + b"e", "value": b""}, OK)
    yield Step("3.2", "get", {"key": k + b"e"}, {"found": True, "value": b""})
    yield Step("3.2", "setKey", {"key": b"", "value": b"v"}, {"success": False, **refused("INVALID_KEY")})
    yield Step("3.2", "setKey", {"key": b"k" * 10_241, "value": b"v"}, {"success": False, **refused("INVALID_KEY")})
    yield Step(
        "9", "setKey", {"key": k, "value": b"v" * (4 * 1024 * 1024 + 1)}, {"success": False, **refused("TOO_LARGE")}
    )
    yield Step("3.2", "deleteKey", {"key": k + b"e"}, OK)
    yield Step("3.2", "deleteKey", {"key": k + b"never"}, OK)
    yield Step("3.1", "get", {"key": k + b"a", "consistency": "Strong"}, {"found": True})
    yield Step("3.1", "get", {"key": k + b"a", "consistency": "sometimes"}, refused("INVALID_ARGUMENT"))

    yield Step("4", "setKey", {"key": k + b"a", "value": b"other", "column_family": "conformance"}, OK)
    yield Step("4", "get", {"key": k + b"a", "column_family": "conformance"}, {"value": b"other"})
    yield Step("4", "get", {"key": k + b"a"}, {"value": b"\x00\xff"})

    for name in (b"b", b"c", b"d"):
        yield Step("3.3", "setKey", {"key": k + name, "value": name}, OK)
    inside = {"begin_key": k, "end_key": k + b"\xff"}
    yield Step(
        "3.3", "getRange", inside,
        {"success": True, "has_more": False, "next_key": ABSENT,
         "key_values": pairs((k + b"a", b"\x00\xff"), (k + b"b", b"b"), (k + b"c", b"c"), (k + b"d", b"d"))},
    )  # fmt: skip
    yield Step(
        "3.3", "getRange", {**inside, "limit": 2, "deadline_ms": 9000},
        {"has_more": True, "next_key": k + b"c", "key_values": pairs((k + b"a", b"\x00\xff"), (k + b"b", b"b"))},
    )  # fmt: skip
    yield Step(
        "3.3", "getRange", {**inside, "reverse": True, "begin_offset": 1, "limit": 2},
        {"key_values": pairs((k + b"c", b"c"), (k + b"b", b"b"))},
    )  # fmt: skip
    yield Step("3.3", "getRange", {"begin_key": k + b"b", "end_key": k + b"a"}, {"success": True, "key_values": []})
    yield Step(
        "3.3", "getRange", {"begin_key": k + b"b", "begin_or_equal": False, "end_key": k + b"d", "end_or_equal": True},
        {"key_values": pairs((k + b"c", b"c"), (k + b"d", b"d"))},
    )  # fmt: skip
    yield Step(
        "3.3",
        "getRange",
        {"begin_key": k + b"b", "end_key": k + b"b", "end_offset": 1},
        {"key_values": pairs((k + b"b", b"b"))},
    )

    yield Step("3.2", "getReadVersion", {}, {"read_version": SOME, **OK}, save=("v", "read_version"))
    yield Step("3.4", "snapshotGet", {"key": k + b"b", "read_version": Saved("v")}, {"found": True, "value": b"b"})
    yield Step("3.2", "setKey", {"key": k + b"b", "value": b"new"}, OK)
    yield Step("3.4", "snapshotRead", {"key": k + b"b", "read_version": Saved("v")}, {"found": True, "value": b"b"})
    yield Step(
        "3.4",
        "snapshotGetRange",
        {"begin_key": k + b"b", "end_key": k + b"c", "read_version": Saved("v")},
        {"key_values": pairs((k + b"b", b"b"))},
    )
    yield Step(
        "3.4",
        "snapshotGet",
        {"key": k, "read_version": Saved("v"), "column_family": "nowhere"},
        refused("INVALID_ARGUMENT"),
    )
    yield Step("5.2", "snapshotGet", {"key": k, "read_version": -1}, refused("INVALID_ARGUMENT"))
    yield Step("5.2", "setReadVersion", {"version": 0}, {"success": False, **refused("TRANSACTION_TOO_OLD")})
    yield Step(
        "5.2", "setReadVersion", {"version": Saved("v", 1 << 40)}, {"success": False, **refused("FUTURE_VERSION")}
    )

    commit = {"read_version": Saved("v"), "read_conflict_keys": []}
    yield Step(
        "3.5", "atomicCommit",
        {**commit, "read_conflict_keys": [k + b"a"], "operations": [set_(k + b"x"), set_(k + b"d", kind="delete")]},
        {**OK, "committed_version": SOME}, save=("w", "committed_version"),
    )  # fmt: skip
    yield Step("3.5", "get", {"key": k + b"d"}, {"found": False})
    yield Step(
        "5.3",
        "atomicCommit",
        {**commit, "read_conflict_keys": [k + b"b"], "operations": [set_(k + b"y")]},
        {"success": False, **refused("CONFLICT")},
    )
    conflict = Struct("ConflictRange", {"begin_key": k + b"b", "end_key": k + b"c"})
    yield Step(
        "5.3",
        "atomicCommit",
        {**commit, "read_conflict_ranges": [conflict], "operations": []},
        {"success": False, **refused("CONFLICT")},
    )
    yield Step("3.5", "get", {"key": k + b"y"}, {"found": False})
    yield Step(
        "3.5",
        "atomicCommit",
        {**commit, "operations": [set_(k, kind="SET")]},
        {"success": False, **refused("INVALID_OPERATION")},
    )
    yield Step("3.5", "atomicCommit", {**commit, "operations": []}, {**OK, "committed_version": SOME})
    one = (1).to_bytes(8, "little")
    yield Step(
        "3.5", "atomicCommit", {**commit, "operations": [set_(k + b"n", one, "ADD"), set_(k + b"n", one, "ADD")]}, OK
    )
    yield Step("3.5", "get", {"key": k + b"n"}, {"value": (2).to_bytes(8, "little")})
    counted = [set_(k + b"n", one, "INCREMENT")]
    yield Step("3.5", "atomicCommit", {**commit, "operations": counted}, {**OK, "numbers": [3]})
    guarded = [set_(k + b"n", one, "IF_EQUAL"), *counted]
    yield Step("3.5", "atomicCommit", {**commit, "operations": guarded}, {**OK, "unmet": True})
    found = [{"found": True, "value": (3).to_bytes(8, "little")}, {"found": False}]
    yield Step("3.2", "getMany", {"keys": [k + b"n", k + b"nn"]}, {**OK, "results": found})
    yield Step("3.3", "getKeys", {"begin_key": k + b"n", "end_key": k + b"o"}, {**OK, "keys": [k + b"n"], "count": 1})
    yield Step("3.5", "atomicCommit", {**commit, "operations": [set_(k + b"n", k + b"o", "CLEAR_RANGE")]}, OK)
    yield Step("3.5", "get", {"key": k + b"n"}, {"found": False})

    yield Step(
        "3.6",
        "setVersionstampedKey",
        {"key_prefix": k + b"s" + bytes(10), "value": b"v"},
        {**OK, "generated_key": SOME},
    )
    yield Step(
        "3.6",
        "setVersionstampedKey",
        {"key_prefix": b"short", "value": b"v"},
        {"success": False, "generated_key": b"", **refused("INVALID_OPERATION")},
    )
    yield Step(
        "3.6", "setVersionstampedValue", {"key": k + b"t", "value_prefix": bytes(10)}, {**OK, "generated_value": SOME}
    )

    identity = {"client_id": (k * 16)[:16], "request_id": 1}
    yield Step("5.4", "setKey", {"key": k + b"i", "value": b"1", **identity}, OK)
    yield Step("3.2", "setKey", {"key": k + b"i", "value": b"2"}, OK)
    yield Step("5.4", "setKey", {"key": k + b"i", "value": b"1", **identity}, OK)
    yield Step("5.4", "get", {"key": k + b"i"}, {"value": b"2"})

    watched = {"ranges": [Struct("WatchRange", {"begin_key": k + b"x", "end_key": k + b"y"})], "timeout_ms": 5000}
    yield Step("3.7", "watch", {**watched, "from_version": Saved("v")}, {
        **OK,
        "events": [
            {"version": Saved("w"), "type": "set", "column_family": "default", "key": k + b"x", "value": b"v"}
        ],
        "resume_version": SOME,
    })  # fmt: skip
    yield Step(
        "3.7", "watch", {"ranges": [], "from_version": Saved("v")}, {"success": False, **refused("INVALID_ARGUMENT")}
    )

    yield Step("3.8", "grantLease", {"ttl_ms": 60_000}, {**OK, "lease_id": SOME}, save=("l", "lease_id"))
    yield Step("3.8", "setKey", {"key": k + b"l", "value": b"v", "lease_id": Saved("l")}, OK)
    yield Step("3.8", "renewLease", {"lease_id": Saved("l")}, {**OK, "ttl_ms": 60_000})
    yield Step("3.8", "revokeLease", {"lease_id": Saved("l")}, OK)
    yield Step("3.8", "get", {"key": k + b"l"}, {"found": False})
    yield Step("3.8", "renewLease", {"lease_id": Saved("l")}, {"success": False, **refused("LEASE_NOT_FOUND")})

    yield Step("3.9", "authenticate", {"token": "nobody's"}, {"success": False, **refused("UNAUTHENTICATED")})

    yield Step("3.2", "getCommittedVersion", {}, {**OK, "version": SOME})
    yield Step("3.2", "addReadConflict", {"key": k}, {"success": False, **refused("UNSUPPORTED")})
    yield Step(
        "3.2",
        "addReadConflictRange",
        {"start_key": k, "end_key": k + b"z"},
        {"success": False, **refused("UNSUPPORTED")},
    )
    yield Step("7", "getStatus", {}, {**OK, "role": SOME, "members": SOME, "leader_endpoint": SOME})
    yield Step("7", "getClusterHealth", {}, {"success": True, "cluster_health": SOME})
    yield Step("7", "getDatabaseStats", {}, {"success": True, "database_stats": SOME})
    yield Step("7", "getLoad", {"look_id": 1, "is_last": True}, {**OK, "load": SOME})
    yield Step("7", "getNodeInfo", {}, {"success": True, "node_info": SOME})
    yield Step(
        "8", "setFaultInjection", {"fault_type": "timeout"}, {"success": False, "error": SOME, "error_code": SOME}
    )
