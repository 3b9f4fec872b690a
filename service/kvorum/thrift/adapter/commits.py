"""atomicCommit: a transaction judged as a whole at the edge (contract sections 3.5 and 5.3), decided at apply."""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

from kvorum.core.cluster_version import EXACT
from kvorum.core.codec import STEP_ITEMS, encode_commit
from kvorum.core.errors import ErrorCode, RequestRefusedError
from kvorum.core.operations import (
    APPLIED,
    ATOMIC_KINDS,
    INCREMENT_KINDS,
    AtomicCommit,
    KeyRange,
    Mutation,
    MutationKind,
    merged,
)
from kvorum.security.accounts import Right
from kvorum.space.reserve import RESERVE_PARTS
from kvorum.statemachine.expiry.overdue import NOT_YET
from kvorum.thrift.adapter.contenders import contended
from kvorum.thrift.adapter.long_writes import LongWriteCall
from kvorum.thrift.adapter.permissions import ForWriters, forbidden_commit
from kvorum.thrift.adapter.validation import (
    bind_checked,
    check_cluster_version,
    check_key,
    check_required,
    check_stamp,
    check_value,
    check_version,
    checked_family,
    checked_identity,
    deadline_of,
    refuse,
)
from kvorum.thrift.faults import FaultTarget
from kvorum.thrift.protocol.codec import (
    OVERSIZED,
    LongList,
    Request,
    encode_reply,
)
from kvorum.thrift.protocol.replies import commit_reply
from kvorum_idl.values import ATOMIC_OPERATIONS, ATOMIC_VALUE_BYTES_MAX, COUNTER_BYTES, STAMP_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from kvorum.core.errors import Refusal
    from kvorum.core.ids import Index
    from kvorum.core.operations import Applied
    from kvorum.security.rights import Rights
    from kvorum.thrift.adapter.long_writes import Steps
    from kvorum.thrift.settings import ThriftSettings

SET: Final = b"set"
DELETE: Final = b"delete"
STAMPED_KEY: Final = b"SET_VERSIONSTAMPED_KEY"
STAMPED_VALUE: Final = b"SET_VERSIONSTAMPED_VALUE"
CLEAR_RANGE: Final = b"CLEAR_RANGE"
INCREMENT: Final = b"INCREMENT"

_KINDS: Final = {
    SET: MutationKind.SET,
    DELETE: MutationKind.DELETE,
    STAMPED_KEY: MutationKind.VERSIONSTAMPED_KEY,
    STAMPED_VALUE: MutationKind.VERSIONSTAMPED_VALUE,
    **{name.encode(): getattr(MutationKind, name) for name in ATOMIC_OPERATIONS},
    CLEAR_RANGE: MutationKind.CLEAR_RANGE,
    b"IF_ABSENT": MutationKind.IF_ABSENT,
    b"IF_EQUAL": MutationKind.IF_EQUAL,
    INCREMENT: MutationKind.INCREMENT,
    b"INCREMENT_QUIET": MutationKind.INCREMENT_QUIET,
    b"SET_KEEP_TTL": MutationKind.SET_KEEP_TTL,
    b"REMOVE": MutationKind.REMOVE,
    b"EXPIRE": MutationKind.EXPIRE,
    b"ADD_TO_COUNTER": MutationKind.ADD_TO_COUNTER,
}
_WITHOUT_VALUE: Final = (MutationKind.DELETE, MutationKind.IF_ABSENT, MutationKind.REMOVE, MutationKind.EXPIRE)
_COUNTING: Final = (*INCREMENT_KINDS, MutationKind.ADD_TO_COUNTER)
_INTEGERS: Final = (MutationKind.ADD, MutationKind.MIN, MutationKind.MAX)
_INTEGER_BYTES_MAX: Final = 16

_LAST: Final = STEP_ITEMS - 1
_new: Final = tuple.__new__
"""Makes a named tuple in half the time of its constructor."""

type _Numbered = list[tuple[int, Request]]
"""Operations with their positions in the commit."""


class CommitCall(ForWriters, LongWriteCall, method="atomicCommit", fault=FaultTarget.COMMIT):
    """
    atomicCommit: all operations at one version, if nothing of the conflict set was written since.

    What it needs beyond being a writer is known when all of it is decoded.
    """

    __slots__ = ("appended", "contended", "reserve")

    @staticmethod
    def list_limits(settings: ThriftSettings) -> dict[str, int]:
        """Return the limits on the number of operations and the size of the conflict set."""
        conflicts = dict.fromkeys(("read_conflict_keys", "read_conflict_ranges"), settings.conflict_items_max)
        return {"operations": settings.transaction_operations_max, **conflicts}

    def start(self) -> None:
        """Leave the steps of `Call.start` to `prepare`: the lists have required fields too, and take long to check."""
        request, self.request = self.request, None
        self.handle(request)

    def prepare(self, request: Request) -> Steps[None]:
        """Judge and hand to routing."""
        request = yield from _complete(request)
        edge = self.connection.edge
        timeout_s = min(edge.timeout_s, request.timeout_seconds) if request.timeout_seconds > 0 else edge.timeout_s
        if edge.faults.armed and self.injected_fault(request.deadline_ms, timeout_s):
            return
        self.deadline = deadline_of(self.received, timeout_s, request.deadline_ms)
        commit = yield from judge_commit(request, edge.settings, edge.state.cluster_version)
        rights = self.connection.caller.rights
        if rights is not None and (refusal := (yield from forbidden_commit(commit, rights, edge))) is not None:
            # Safety: cut the request, for the commit's conflict ranges may be merged with those of a neighbour.
            if (yield from _cut_to_grants(request, rights)):
                commit = yield from judge_commit(request, edge.settings, edge.state.cluster_version)
                refusal = yield from forbidden_commit(commit, rights, edge)
            if refusal is not None:
                self.forbid(rights, refusal)
                return
        body = yield from encode_commit(commit)
        self.appended = request.appended
        self.reserve = RESERVE_PARTS.get(request.reserve, 0)
        self.contended = contended(commit)
        identity = checked_identity(request.client_id, request.request_id)
        if identity is not None and edge.state.still_waits(identity):
            self.fail(NOT_YET)
        else:
            self.propose(body, identity)

    def failure_reply(self, refusal: Refusal) -> bytes:
        """Encode a failed reply; that of a conflict says how many contend, and names the key."""
        hints: dict[str, object] = {}
        if refusal.code == ErrorCode.CONFLICT and (keys := getattr(self, "contended", None)):  # not if injected
            edge = self.connection.edge
            count = edge.contenders.count(keys, id(self.connection), edge.clock())
            if count > 1 and self.appended:
                hints["contenders"] = count
        if refusal.key is not None and self.appended:
            hints["conflict_key"] = refusal.key.hex()
        return self.method.failure_reply(self.seqid, refusal, **hints)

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


def _complete(request: Request) -> Steps[Request]:
    """The request with its long lists decoded; refused if a required field is missing."""
    check_required(request)
    for name in ("operations", "read_conflict_ranges"):
        if not (items := getattr(request, name)):
            continue
        if isinstance(items, LongList):
            items = yield from items.read()
            request = request._replace(**{name: items})
        for i, item in enumerate(_items(items)):
            if item[0] is None or item[1] is None:  # in both structs, these are the required fields
                check_required(item, f"{name}[{i}].")
            if i % STEP_ITEMS == _LAST:
                yield
    return request


def _cut_to_grants(request: Request, rights: Rights) -> Steps[bool]:
    """Cut the clears and conflict ranges of granted subspaces, in place; returns whether there were any."""
    is_cut = False
    for i, operation in enumerate(request.operations):
        if operation.type == CLEAR_RANGE:
            cut = rights.cut_end(Right.WRITE, operation.column_family, operation.key, operation.value)
            if cut != operation.value:
                request.operations[i], is_cut = operation._replace(value=cut), True
        if i % STEP_ITEMS == _LAST:
            yield
    for i, conflict in enumerate(_items(request.read_conflict_ranges)):
        cut = rights.cut_end(Right.READ, conflict.column_family, conflict.begin_key, conflict.end_key)
        if cut != conflict.end_key:
            request.read_conflict_ranges[i], is_cut = conflict._replace(end_key=cut), True
        if i % STEP_ITEMS == _LAST:
            yield
    return is_cut


def _items(value: object) -> Sequence[Any]:
    """The elements of a list field; none if it is absent or oversized."""
    return value if isinstance(value, list) else ()


def judge_commit(request: Request, settings: ThriftSettings, cluster_version: int) -> Steps[AtomicCommit]:
    """
    Check a transaction whose required fields are there, in the contract's order, and make the operation.

    Raises:
        RequestRefusedError: The first check that failed.
    """
    mutations, operations, plain_bytes = yield from _take_plain(_items(request.operations), settings)
    read_version, conflict_keys = request.read_version, tuple(_items(request.read_conflict_keys))
    conflict_ranges: tuple[KeyRange, ...] = ()
    if request.read_conflict_ranges:
        conflict_ranges = yield from _each(_conflict_range, enumerate(_items(request.read_conflict_ranges)))
    if operations:
        yield from _each(_family, operations)
    identity = checked_identity(request.client_id, request.request_id)
    if conflict_keys or conflict_ranges or OVERSIZED in (request.read_conflict_keys, request.read_conflict_ranges):
        check_version(read_version)
    if operations or conflict_keys:
        yield from _check_keys(operations, conflict_keys, settings)
    yield from _check_sizes(request, operations, conflict_keys, conflict_ranges, settings, total=plain_bytes)
    if identity is None and len(conflict_ranges) > 1:
        # An identified commit stays as it came: sent again, perhaps through another release, it must be the same bytes.
        conflict_ranges = tuple((yield from merged(conflict_ranges)))
    for done, (i, operation) in enumerate(operations):
        made = _mutation(i, operation, _family(i, operation), cluster_version)
        mutations[i] = bind_checked(made, operation.lease_id, operation.ttl_ms, f"operations[{i}].")
        if done % STEP_ITEMS == _LAST:
            yield
    return _new(AtomicCommit, (read_version, tuple(mutations), conflict_keys, conflict_ranges, identity is None))


def _take_plain(operations: Sequence[Request], settings: ThriftSettings) -> Steps[tuple[list[Any], _Numbered, int]]:
    """
    Make mutations of the sets, deletes and increments that no check can refuse, which most operations are.

    Returns:
        All mutations, with None in the place of the other operations; those others; the bytes of the plain ones.
    """
    mutations: list[Mutation | None] = []
    others: _Numbered = []
    key_max, value_max, total = settings.key_bytes_max, settings.value_bytes_max, 0
    for i, operation in enumerate(operations):
        name, key, value, family, lease_id, ttl_ms = operation
        made = None
        if name == DELETE:
            value = b""
        is_plain = value is not None and (name in (SET, DELETE) or (name == INCREMENT and len(value) == COUNTER_BYTES))
        if is_plain and 0 < len(key) <= key_max and len(value) <= value_max:
            try:
                kind, family, _, binding = _pattern(name, family, lease_id, ttl_ms)
            except RequestRefusedError:
                pass  # the checks refuse it in the contract's order
            else:
                made = _new(Mutation, (kind, family, key, binding + value))
                total += len(key) + len(value)
        mutations.append(made)
        if made is None:
            others.append((i, operation))
        if i % STEP_ITEMS == _LAST:
            yield
    return mutations, others, total


@lru_cache(maxsize=256)  # a refusal is not kept, so all arguments are short
def _pattern(name: bytes, family: bytes, lease_id: int | None, ttl_ms: int | None) -> Mutation:
    """The mutation of an operation without its key and its value, which many operations have in common."""
    return bind_checked(Mutation(_KINDS[name], checked_family(family), b""), lease_id, ttl_ms)


def _each[T](work: Callable[[int, Request], T], items: Iterable[tuple[int, Request]]) -> Steps[tuple[T, ...]]:
    """What the work makes of each item and its position."""
    made = []
    for done, (i, item) in enumerate(items):
        made.append(work(i, item))
        if done % STEP_ITEMS == _LAST:
            yield
    return tuple(made)


def _family(_: int, operation: Request) -> bytes:
    return checked_family(operation.column_family)


def _conflict_range(index: int, conflict: Request) -> KeyRange:
    begin, end, family = conflict
    if begin >= end:
        refuse(ErrorCode.INVALID_ARGUMENT, f"read_conflict_ranges[{index}]: begin_key must be below end_key")
    return KeyRange(checked_family(family), begin, end)


def _check_keys(operations: _Numbered, conflict_keys: tuple[bytes, ...], settings: ThriftSettings) -> Steps[None]:
    for done, (i, operation) in enumerate(operations):
        if done % STEP_ITEMS == _LAST:
            yield
        kind, key = operation.type, operation.key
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
    request: Request,
    operations: _Numbered,
    conflict_keys: tuple[bytes, ...],
    conflict_ranges: tuple[KeyRange, ...],
    settings: ThriftSettings,
    *,
    total: int,
) -> Steps[None]:
    """``total`` is the bytes of the operations that are not given."""
    if request.operations is OVERSIZED or len(request.operations) > settings.transaction_operations_max:
        text = f"more than {settings.transaction_operations_max} operations; split the transaction"
        refuse(ErrorCode.TOO_LARGE, text)
    items_max = settings.conflict_items_max
    oversized = OVERSIZED in (request.read_conflict_keys, request.read_conflict_ranges)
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
        total += len(operation.key)
        value = operation.value
        if value is not None and operation.type != DELETE:
            check_value(value, settings.value_bytes_max, f"operations[{i}].value")
            total += len(value)
    if total > settings.transaction_bytes_max:
        text = f"the transaction has {total} bytes; at most {settings.transaction_bytes_max} are allowed; split it"
        refuse(ErrorCode.TOO_LARGE, text)


def _mutation(index: int, operation: Request, family: bytes, cluster_version: int) -> Mutation:
    kind, key, value = _KINDS.get(operation.type), operation.key, operation.value
    if kind is None:
        text = f"operations[{index}]: unknown operation type; allowed: {b', '.join(_KINDS).decode()}"
        refuse(ErrorCode.INVALID_OPERATION, text)
    name = operation.type.decode()
    if kind == MutationKind.INCREMENT_QUIET:
        check_cluster_version(cluster_version, EXACT, name)
    if kind in _WITHOUT_VALUE:
        return Mutation(kind, family, key)
    if value is None:
        what = "missing value prefix" if kind == MutationKind.VERSIONSTAMPED_VALUE else "missing value"
        refuse(ErrorCode.INVALID_OPERATION, f"operations[{index}]: {what}; {name} needs one")
    if kind == MutationKind.VERSIONSTAMPED_KEY:
        check_stamp(key, f"operations[{index}].key")
    elif kind == MutationKind.VERSIONSTAMPED_VALUE:
        check_stamp(value, f"operations[{index}].value")
    elif kind in _COUNTING and len(value) != COUNTER_BYTES:
        text = f"operations[{index}]: {name} takes a signed integer of {COUNTER_BYTES} bytes, not of {len(value)}"
        refuse(ErrorCode.INVALID_OPERATION, text)
    elif kind in ATOMIC_KINDS:
        if kind in _INTEGERS and not 0 < len(value) <= _INTEGER_BYTES_MAX:
            text = f"operations[{index}]: {name} takes an integer of 1 to {_INTEGER_BYTES_MAX} bytes, not {len(value)}"
            refuse(ErrorCode.INVALID_OPERATION, text)
        check_value(value, ATOMIC_VALUE_BYTES_MAX, f"operations[{index}].value")
    return Mutation(kind, family, key, value)
