"""
The memory cache: cacheGet, cacheKeys and cacheWrite (contract section 3.10).

A call asks the cache when it is the oldest one of its connection. So the calls of a connection keep their order, and
at most one of them holds a reply.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.cache import requests
from kvorum.cache.cache import CURSOR_BYTES
from kvorum.cache.requests import IDENTITY_BYTES, Kind
from kvorum.core.errors import ErrorCode
from kvorum.core.limits import KEY_TTL_MS_MAX
from kvorum.core.operations import DEFAULT_FAMILY, Consistency
from kvorum.security.accounts import Right
from kvorum.thrift.adapter.call import ReadCall
from kvorum.thrift.adapter.validation import LEVELS, check_key, checked_identity, checked_level, refuse
from kvorum.thrift.protocol.codec import OVERSIZED, payload
from kvorum.thrift.protocol.replies import cache_values_reply, cache_written_reply
from kvorum_idl.cache import ABANDONED_MAX, KEYS_MAX, VALUE_BYTES_MAX
from kvorum_idl.values import BEHIND_ALL

if TYPE_CHECKING:
    from kvorum.core.errors import Refusal
    from kvorum.security.rights import Rights
    from kvorum.thrift.protocol.codec import Request
    from kvorum.thrift.settings import ThriftSettings

NAME_BYTES_MAX: Final = 4096

_WRITES: Final = {
    b"SET": Kind.SET,
    b"ADD": Kind.ADD,
    b"REPLACE": Kind.REPLACE,
    b"TOUCH": Kind.TOUCH,
    b"INCREMENT": Kind.INCREMENT,
    b"INCREMENT_OR_ADD": Kind.INCREMENT_OR_ADD,
    b"DELETE": Kind.DELETE,
    b"CLEAR": Kind.CLEAR,
}
_VALUES_OF_ONE_KEY: Final = {Kind.ADD: 1, Kind.REPLACE: 2, Kind.TOUCH: 0, Kind.INCREMENT: 0, Kind.INCREMENT_OR_ADD: 0}
_INCREMENTS: Final = (Kind.INCREMENT, Kind.INCREMENT_OR_ADD)
_INTERRUPTED: Final = "this node has stepped aside, or cannot confirm the client's rights, during this write; retry"


class CacheCall(ReadCall):
    """A request for the cache; see `cache.requests.Pending`."""

    __slots__ = ("asked",)

    @staticmethod
    def list_limits(settings: ThriftSettings) -> dict[str, int]:  # noqa: ARG004 - the limit is fixed
        """Return the limits on the numbers of keys and values."""
        return {"keys": KEYS_MAX, "values": KEYS_MAX}

    def forbidden(self, rights: Rights) -> Refusal | None:
        """The name of a cache counts as a key of the default family."""
        return rights.key(Right.READ, DEFAULT_FAMILY, self.request.cache or b"")

    def ask(self, asked: requests.Request) -> None:
        """Go on once this node knows the client's rights."""
        if len(asked.cache) > NAME_BYTES_MAX:
            check_key(asked.cache, NAME_BYTES_MAX, "cache")
        self.asked = asked
        if self.connection.edge.routing.knows(self, self.received, self.deadline):
            self.permitted()

    def ask_to_read(self, kind: int, keys: list[bytes], request: Request) -> None:
        """The same for a read, with the options that all reads have."""
        level = request.consistency and (LEVELS.get(request.consistency) or checked_level(request.consistency))
        self.ask(
            requests.Request(kind, request.cache, keys, level == Consistency.READ_INDEX, now_ms=request.now_ms or 0)
        )

    def read(self) -> None:
        """Pass the request to the cache, now that it is this call's turn."""
        self.connection.edge.cache.ask(self.asked, self, self.deadline)

    def replied(self, reply: requests.Reply) -> None:
        """Answer."""
        raise NotImplementedError

    def checked_keys(self, keys: list[bytes]) -> list[bytes]:
        """Refuse too many keys, or too long a key. The empty key is one."""
        if keys is OVERSIZED:
            refuse(ErrorCode.TOO_LARGE, f"keys: more than {KEYS_MAX}; send several requests")
        most = self.connection.edge.key_bytes_max
        for key in keys:
            if len(key) > most:
                check_key(key, most, "keys")
        return keys


class CacheGetCall(CacheCall, method="cacheGet"):
    """cacheGet: the values of some keys; of the first ones only, if they fill a reply."""

    __slots__ = ()

    def start(self) -> None:
        """A plain read of a few keys is the most frequent call of a site. The leader answers it at once."""
        name, keys, keys_only, now_ms, deadline_ms, consistency = self.request
        is_plain = not (keys_only or now_ms or consistency) and (deadline_ms is None or deadline_ms > 0)
        if not (is_plain and self._answer_at_once(name, keys)):
            super().start()

    def _answer_at_once(self, name: bytes | None, keys: list[bytes] | None) -> bool:
        connection = self.connection
        if name is None or type(keys) is not list or not connection.pipeline.is_next(self):
            return False
        if len(name) > NAME_BYTES_MAX or sum(map(len, keys)) > connection.edge.key_bytes_max:
            return False
        values = connection.edge.cache.get_at_once(name, keys)
        if values is not None:
            self.finish(cache_values_reply(self.seqid, values))
        return values is not None

    def handle(self, request: Request) -> None:
        """Judge and ask."""
        self.ask_to_read(Kind.PEEK if request.keys_only else Kind.GET, self.checked_keys(request.keys), request)

    def replied(self, reply: requests.Reply) -> None:
        """Answer."""
        if self.asked.kind == Kind.GET:
            self.finish(cache_values_reply(self.seqid, reply.values))
            return
        found = zip(reply.values, reply.numbers, strict=True)
        self.answer(results=[payload("Found", {"found": each is not None, "ttl_ms": ms or None}) for each, ms in found])


class CacheKeysCall(CacheCall, method="cacheKeys"):
    """cacheKeys: a page of the keys that begin with a prefix."""

    __slots__ = ()

    def handle(self, request: Request) -> None:
        """Judge and ask."""
        prefix, cursor = request.prefix or b"", request.cursor or b""
        self.checked_keys([prefix])
        if cursor and len(cursor) != CURSOR_BYTES:
            refuse(ErrorCode.INVALID_ARGUMENT, "cursor: give that of the last reply, or none")
        self.ask_to_read(Kind.KEYS, [prefix, cursor], request)

    def replied(self, reply: requests.Reply) -> None:
        """Answer."""
        self.answer(keys=list(reply.values), cursor=reply.cursor or None)


class CacheWriteCall(CacheCall, method="cacheWrite"):
    """cacheWrite: answered once a quorum has confirmed the leader."""

    __slots__ = ()

    def forbidden(self, rights: Rights) -> Refusal | None:
        """Require the right to write the cache's name (for a clear, all that extend it); for a result, to read it."""
        name, kind = self.request.cache or b"", _WRITES.get(self.request.type or b"")
        if kind == Kind.CLEAR:
            return rights.range(Right.WRITE, DEFAULT_FAMILY, name, name + BEHIND_ALL)
        refusal = rights.key(Right.WRITE, DEFAULT_FAMILY, name)
        return refusal or (None if kind in (Kind.SET, Kind.DELETE) else super().forbidden(rights))

    def handle(self, request: Request) -> None:
        """Judge and ask."""
        kind = _WRITES.get(request.type)
        if kind is None:
            refuse(ErrorCode.INVALID_OPERATION, f"type: unknown; allowed are {b', '.join(_WRITES).decode()}")
        keys = self.checked_keys(request.keys)
        asked = requests.Request(
            kind,
            request.cache,
            keys,
            values=_checked_values(kind, keys, request.values or []),
            ttl_ms=_checked_number(request.ttl_ms, "ttl_ms", KEY_TTL_MS_MAX),
            delta=request.delta,
            max_bytes=_checked_number(request.max_bytes, "max_bytes"),
            max_entries=_checked_number(request.max_entries, "max_entries"),
            epoch=request.epoch,
            identity=_identity_of(request),
            abandoned=_checked_abandoned(request.abandoned or b""),
            now_ms=request.now_ms or 0,
            witnesses=request.witnesses,
        )
        self.ask(asked)

    def refused(self, refusal: Refusal) -> None:
        """The cache knows whether the write may have been done."""
        super().fail(refusal)

    def fail(self, refusal: Refusal) -> None:
        """A connection that ends its reads does not know that. Safety: after UNAVAILABLE, a client writes anew."""
        is_under_way = hasattr(self, "asked")
        if is_under_way and refusal.code == ErrorCode.UNAVAILABLE:
            refusal = refusal._replace(code=ErrorCode.TIMEOUT, text=_INTERRUPTED)
        super().fail(refusal)

    def replied(self, reply: requests.Reply) -> None:
        """Answer."""
        if not (reply.numbers or reply.new_epoch):
            self.finish(cache_written_reply(self.seqid, reply.changed, reply.evicted))
            return
        is_sum = self.asked.kind in _INCREMENTS
        self.answer(
            changed=reply.changed,
            dropped=None if is_sum else list(reply.numbers) or None,
            number=reply.numbers[0] if is_sum and reply.numbers else None,
            evicted=reply.evicted or None,
            new_epoch=reply.new_epoch or None,
        )


def _checked_values(kind: int, keys: list[bytes], values: list[bytes]) -> list[bytes]:
    if values is OVERSIZED:
        refuse(ErrorCode.TOO_LARGE, f"values: more than {KEYS_MAX}; send several requests")
    if kind in _VALUES_OF_ONE_KEY and len(keys) != 1:
        refuse(ErrorCode.INVALID_OPERATION, f"keys: this type takes one key, not {len(keys)}")
    if kind == Kind.CLEAR and keys:
        refuse(ErrorCode.INVALID_OPERATION, "keys: CLEAR takes none")
    wanted = len(keys) if kind == Kind.SET else _VALUES_OF_ONE_KEY.get(kind, 0)
    if len(values) != wanted:
        refuse(ErrorCode.INVALID_OPERATION, f"values: this request needs {wanted}, not {len(values)}")
    if sum(map(len, values)) > VALUE_BYTES_MAX:
        text = f"values: more than {VALUE_BYTES_MAX} bytes; send several requests, or delete the key of a larger value"
        refuse(ErrorCode.TOO_LARGE, text)
    return values


def _checked_number(number: int | None, name: str, most: int | None = None) -> int:
    """A number that may be absent, which gives 0."""
    if number is not None and number <= 0:
        refuse(ErrorCode.INVALID_ARGUMENT, f"{name} is {number}; it must be positive, or absent")
    if number is not None and most is not None and number > most:
        refuse(ErrorCode.INVALID_ARGUMENT, f"{name} is {number}; at most {most} is allowed")
    return number or 0


def _identity_of(request: Request) -> bytes:
    identity = checked_identity(request.client_id, request.request_id)
    return b"" if identity is None else identity[0] + identity[1].to_bytes(8)


def _checked_abandoned(identities: bytes) -> bytes:
    count, rest = divmod(len(identities), IDENTITY_BYTES)
    if rest or count > ABANDONED_MAX:
        refuse(
            ErrorCode.INVALID_ARGUMENT, f"abandoned: give {IDENTITY_BYTES} bytes each for up to {ABANDONED_MAX} writes"
        )
    return identities
