"""atomicCommit: a transaction judged as a whole at the edge (contract sections 3.5 and 5.3), decided at apply."""

from __future__ import annotations

from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar, cast

from kvorum.core.cluster_version import EXTENDED_OPERATIONS, ONE_REQUEST, RESULTS
from kvorum.core.codec import STEP_ITEMS, encode_commit, identified
from kvorum.core.errors import ErrorCode
from kvorum.core.operations import (
    APPLIED,
    ATOMIC_KINDS,
    DEFAULT_FAMILY,
    LOOKUP_KINDS,
    AtomicCommit,
    KeyRange,
    Mutation,
    MutationKind,
    merged,
)
from kvorum.thrift.adapter.long_writes import LongWriteCall
from kvorum.thrift.adapter.permissions import ForWriters, forbidden_commit
from kvorum.thrift.adapter.validation import (
    bind_checked,
    check_cluster_version,
    check_key,
    check_stamp,
    check_value,
    check_version,
    checked_family,
    checked_identity,
    deadline_of,
    must_have,
    refuse,
)
from kvorum.thrift.faults import FaultTarget
from kvorum.thrift.protocol.codec import (
    APPENDED,
    OVERSIZED,
    Fields,
    LongList,
    binding_of,
    encode_reply,
    identity_of,
    optional_bytes,
    optional_int,
    raw_name,
    required_fields,
    required_fields_of,
)
from kvorum.thrift.protocol.replies import commit_reply
from kvorum_idl.values import ATOMIC_VALUE_BYTES_MAX, COUNTER_BYTES, STAMP_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from kvorum.core.ids import Index
    from kvorum.core.operations import Applied
    from kvorum.thrift.adapter.long_writes import Steps
    from kvorum.thrift.settings import ThriftSettings

SET: Final = "set"
DELETE: Final = "delete"
STAMPED_KEY: Final = "SET_VERSIONSTAMPED_KEY"
STAMPED_VALUE: Final = "SET_VERSIONSTAMPED_VALUE"
CLEAR_RANGE: Final = "CLEAR_RANGE"

_KINDS: Final = {
    SET: MutationKind.SET,
    DELETE: MutationKind.DELETE,
    STAMPED_KEY: MutationKind.VERSIONSTAMPED_KEY,
    STAMPED_VALUE: MutationKind.VERSIONSTAMPED_VALUE,
    "ADD": MutationKind.ADD,
    "MIN": MutationKind.MIN,
    "MAX": MutationKind.MAX,
    "BYTE_MIN": MutationKind.BYTE_MIN,
    "BYTE_MAX": MutationKind.BYTE_MAX,
    "AND": MutationKind.AND,
    "OR": MutationKind.OR,
    "XOR": MutationKind.XOR,
    "APPEND_IF_FITS": MutationKind.APPEND_IF_FITS,
    "COMPARE_AND_CLEAR": MutationKind.COMPARE_AND_CLEAR,
    CLEAR_RANGE: MutationKind.CLEAR_RANGE,
    "IF_ABSENT": MutationKind.IF_ABSENT,
    "IF_EQUAL": MutationKind.IF_EQUAL,
    "INCREMENT": MutationKind.INCREMENT,
    "SET_KEEP_TTL": MutationKind.SET_KEEP_TTL,
    "REMOVE": MutationKind.REMOVE,
    "EXPIRE": MutationKind.EXPIRE,
    "ADD_TO_COUNTER": MutationKind.ADD_TO_COUNTER,
}
_WITHOUT_VALUE: Final = (MutationKind.DELETE, MutationKind.IF_ABSENT, MutationKind.REMOVE, MutationKind.EXPIRE)
_INTEGERS: Final = (MutationKind.ADD, MutationKind.MIN, MutationKind.MAX)
_INTEGER_BYTES_MAX: Final = 16
_REQUIRED: Final = required_fields("atomicCommit")
_REQUIRED_OF_OPERATION: Final = required_fields_of("Operation")
_REQUIRED_OF_RANGE: Final = required_fields_of("ConflictRange")

_LAST: Final = STEP_ITEMS - 1
_fields_of_operation: Final = itemgetter("type", "key", "value", "column_family", "lease_id", "ttl_ms")
_new: Final = tuple.__new__
"""Makes a named tuple in half the time of its constructor."""

_Structs: TypeAlias = "Sequence[Mapping[str, object]]"
_Numbered: TypeAlias = "list[tuple[int, Mapping[str, object]]]"
"""Operations with their positions in the commit."""
T = TypeVar("T")


class CommitCall(ForWriters, LongWriteCall):
    """
    atomicCommit: all operations at one version, if nothing of the conflict set was written since.

    What it needs beyond being a writer is known when all of it is decoded.
    """

    __slots__ = ("appended",)

    def prepare(self) -> Steps[None]:
        """Judge and hand to routing."""
        fields = {**must_have(cast("Fields | None", self.fields), _REQUIRED)}
        for name, required in (("operations", _REQUIRED_OF_OPERATION), ("read_conflict_ranges", _REQUIRED_OF_RANGE)):
            value = fields[name]
            if isinstance(value, LongList):
                fields[name] = value = yield from value.read()
            required_of = itemgetter(*required)
            for i, item in enumerate(_structs(value)):
                if None in required_of(item):
                    must_have(item, required, f"{name}[{i}].")
                if i % STEP_ITEMS == _LAST:
                    yield
        edge = self.connection.edge
        timeout_s = edge.timeout_s
        wanted_s = optional_int(fields["timeout_seconds"]) or 0
        if wanted_s > 0:
            timeout_s = min(timeout_s, wanted_s)
        deadline_ms = optional_int(fields["deadline_ms"])
        if edge.faults.armed and self.struck(FaultTarget.COMMIT, deadline_ms, timeout_s):
            return
        deadline = deadline_of(self.received, timeout_s, deadline_ms)
        commit = yield from judge_commit(fields, edge.settings, edge.state.cluster_version)
        rights = self.connection.rights
        if rights is not None and (refusal := (yield from forbidden_commit(commit, rights, edge))) is not None:
            self.forbid(rights, refusal)
            return
        body = yield from encode_commit(commit)
        identity = identity_of(fields)
        if identity is not None:
            body = identified(body, *checked_identity(identity))
        self.appended = fields[APPENDED]
        self.fields = None
        edge.routing.write(body, self, self.received, deadline)

    def success_reply(self, index: Index, applied: Applied) -> bytes:
        """Encode the commit version, for a known retry that of its first attempt, and whatever else came of it."""
        index = applied.version or index
        if applied is APPLIED:
            return commit_reply(self.seqid, index)
        fields: dict[str, object] = {"success": True, "committed_version": index}
        if self.appended and applied.generated_keys:
            fields["generated_keys"] = list(applied.generated_keys)
        if self.appended and applied.generated_values:
            fields["generated_values"] = list(applied.generated_values)
        fields["unmet"] = applied.unmet or None
        fields["existed"] = applied.existed or None
        fields["numbers"] = list(applied.numbers) or None
        return encode_reply(self.method.name, self.seqid, fields)


def _structs(value: object) -> _Structs:
    return cast("_Structs", value) if isinstance(value, list) else ()


def judge_commit(fields: Fields, settings: ThriftSettings, cluster_version: int) -> Steps[AtomicCommit]:
    """
    Check a transaction whose required fields are there, in the contract's order, and make the operation.

    Raises:
        RequestRefusedError: The first check that failed.
    """
    mutations, operations, plain_bytes = yield from _take_plain(_structs(fields["operations"]), settings)
    read_version = optional_int(fields["read_version"]) or 0
    identity = identity_of(fields)
    conflict_keys = (
        tuple(cast("list[bytes]", fields["read_conflict_keys"])) if _is_list(fields, "read_conflict_keys") else ()
    )
    conflict_ranges = yield from _each(_conflict_range, enumerate(_structs(fields["read_conflict_ranges"])))
    yield from _each(_family, operations)
    if identity is not None:
        checked_identity(identity)
    if conflict_keys or conflict_ranges or OVERSIZED in (fields["read_conflict_keys"], fields["read_conflict_ranges"]):
        check_version(read_version)
    yield from _check_keys(operations, conflict_keys, settings)
    yield from _check_sizes(fields, operations, conflict_keys, conflict_ranges, settings, total=plain_bytes)
    if identity is None and len(conflict_ranges) > 1:
        # An identified commit stays as it came: sent again, perhaps through another release, it must be the same bytes.
        conflict_ranges = tuple((yield from merged(conflict_ranges)))
    for done, (i, operation) in enumerate(operations):
        made = _mutation(i, operation, _family(i, operation), cluster_version)
        mutations[i] = bind_checked(made, binding_of(operation), cluster_version, f"operations[{i}].")
        if done % STEP_ITEMS == _LAST:
            yield
    return AtomicCommit(read_version, tuple(mutations), conflict_keys, conflict_ranges, existing_style=identity is None)


def _take_plain(operations: Sequence[Any], settings: ThriftSettings) -> Steps[tuple[list[Any], _Numbered, int]]:
    """
    Make mutations of the sets and deletes that no check can refuse, which most operations are.

    Returns:
        All mutations, with None in the place of the other operations; those others; the bytes of the plain ones.
    """
    mutations: list[Mutation | None] = []
    others: _Numbered = []
    key_max, value_max, total = settings.key_bytes_max, settings.value_bytes_max, 0
    for i, operation in enumerate(operations):
        name, key, value, family, lease_id, ttl_ms = _fields_of_operation(operation)
        made = None
        if not family and lease_id is None and ttl_ms is None and 0 < len(key) <= key_max:
            if name == SET and value is not None and len(value) <= value_max:
                made = _new(Mutation, (MutationKind.SET, DEFAULT_FAMILY, key, value))
                total += len(key) + len(value)
            elif name == DELETE:
                made = _new(Mutation, (MutationKind.DELETE, DEFAULT_FAMILY, key, b""))
                total += len(key)
        mutations.append(made)
        if made is None:
            others.append((i, operation))
        if i % STEP_ITEMS == _LAST:
            yield
    return mutations, others, total


def _each(
    work: Callable[[int, Mapping[str, object]], T], items: Iterable[tuple[int, Mapping[str, object]]]
) -> Steps[tuple[T, ...]]:
    """What the work makes of each item and its position."""
    made = []
    for done, (i, item) in enumerate(items):
        made.append(work(i, item))
        if done % STEP_ITEMS == _LAST:
            yield
    return tuple(made)


def _family(_: int, operation: Mapping[str, object]) -> bytes:
    return checked_family(raw_name(operation["column_family"]))


def _is_list(fields: Mapping[str, object], name: str) -> bool:
    return isinstance(fields[name], list)


def _conflict_range(index: int, fields: Mapping[str, object]) -> KeyRange:
    begin, end = optional_bytes(fields["begin_key"]) or b"", optional_bytes(fields["end_key"]) or b""
    if begin >= end:
        refuse(ErrorCode.INVALID_ARGUMENT, f"read_conflict_ranges[{index}]: begin_key must be below end_key")
    return KeyRange(checked_family(raw_name(fields["column_family"])), begin, end)


def _check_keys(operations: _Numbered, conflict_keys: tuple[bytes, ...], settings: ThriftSettings) -> Steps[None]:
    for done, (i, operation) in enumerate(operations):
        if done % STEP_ITEMS == _LAST:
            yield
        kind, key = operation["type"], optional_bytes(operation["key"]) or b""
        # The bounds of a range are no keys, and a short stamp buffer is judged with the operations.
        if kind == CLEAR_RANGE or (kind == STAMPED_KEY and len(key) < STAMP_BYTES):
            continue
        if not 0 < len(key) <= settings.key_bytes_max:
            check_key(key, settings.key_bytes_max, f"operations[{i}].key")
    for i, key in enumerate(conflict_keys):
        if i % STEP_ITEMS == _LAST:
            yield
        if not 0 < len(key) <= settings.key_bytes_max:
            check_key(key, settings.key_bytes_max, f"read_conflict_keys[{i}]")


def _check_sizes(
    fields: Mapping[str, object],
    operations: _Numbered,
    conflict_keys: tuple[bytes, ...],
    conflict_ranges: tuple[KeyRange, ...],
    settings: ThriftSettings,
    *,
    total: int,
) -> Steps[None]:
    """``total`` is the bytes of the operations that are not given."""
    if fields["operations"] is OVERSIZED or len(_structs(fields["operations"])) > settings.transaction_operations_max:
        text = f"more than {settings.transaction_operations_max} operations; split the transaction"
        refuse(ErrorCode.TOO_LARGE, text)
    items_max = settings.conflict_items_max
    oversized = OVERSIZED in (fields["read_conflict_keys"], fields["read_conflict_ranges"])
    if oversized or len(conflict_keys) + len(conflict_ranges) > items_max:
        refuse(ErrorCode.TOO_LARGE, f"more than {items_max} conflict keys and ranges; read less, or conflict on ranges")
    total += sum(map(len, conflict_keys))
    for i, (_, begin, end) in enumerate(conflict_ranges):
        if i % STEP_ITEMS == _LAST:
            yield
        total += len(begin) + len(end)
    for done, (i, operation) in enumerate(operations):
        if done % STEP_ITEMS == _LAST:
            yield
        total += len(cast("bytes", operation["key"]))
        value = operation["value"]
        if isinstance(value, bytes) and operation["type"] != DELETE:
            check_value(value, settings.value_bytes_max, f"operations[{i}].value")
            total += len(value)
    if total > settings.transaction_bytes_max:
        text = f"the transaction has {total} bytes; at most {settings.transaction_bytes_max} are allowed; split it"
        refuse(ErrorCode.TOO_LARGE, text)


def _mutation(index: int, operation: Mapping[str, object], family: bytes, cluster_version: int) -> Mutation:
    name, key, value = operation["type"], cast("bytes", operation["key"]), optional_bytes(operation["value"])
    kind = _KINDS.get(name) if isinstance(name, str) else None
    if kind is None:
        text = f"operations[{index}]: unknown operation type; allowed: {', '.join(_KINDS)}"
        refuse(ErrorCode.INVALID_OPERATION, text)
    if kind in LOOKUP_KINDS:
        check_cluster_version(cluster_version, RESULTS, str(name))
    elif kind == MutationKind.ADD_TO_COUNTER:
        check_cluster_version(cluster_version, ONE_REQUEST, str(name))
    if kind in _WITHOUT_VALUE:
        return Mutation(kind, family, key)
    if value is None:
        what = "missing value prefix" if kind == MutationKind.VERSIONSTAMPED_VALUE else "missing value"
        refuse(ErrorCode.INVALID_OPERATION, f"operations[{index}]: {what}; {name} needs one")
    if kind == MutationKind.VERSIONSTAMPED_KEY:
        check_stamp(key, f"operations[{index}].key")
    elif kind == MutationKind.VERSIONSTAMPED_VALUE:
        check_stamp(value, f"operations[{index}].value")
    elif kind == MutationKind.CLEAR_RANGE:
        check_cluster_version(cluster_version, EXTENDED_OPERATIONS, CLEAR_RANGE)
    elif kind in (MutationKind.INCREMENT, MutationKind.ADD_TO_COUNTER) and len(value) != COUNTER_BYTES:
        text = f"operations[{index}]: {name} takes a signed integer of {COUNTER_BYTES} bytes, not of {len(value)}"
        refuse(ErrorCode.INVALID_OPERATION, text)
    elif kind in ATOMIC_KINDS:
        check_cluster_version(cluster_version, EXTENDED_OPERATIONS, str(name))
        if kind in _INTEGERS and not 0 < len(value) <= _INTEGER_BYTES_MAX:
            text = f"operations[{index}]: {name} takes an integer of 1 to {_INTEGER_BYTES_MAX} bytes, not {len(value)}"
            refuse(ErrorCode.INVALID_OPERATION, text)
        check_value(value, ATOMIC_VALUE_BYTES_MAX, f"operations[{index}].value")
    return Mutation(kind, family, key, value)
