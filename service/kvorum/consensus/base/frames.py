"""
Frames between nodes (docs/internals/formats/peer-frames.md): kinds, and the byte form of all but the machine's own.

All integers are big-endian. Frame kinds below 16 belong to the links themselves.
"""

from __future__ import annotations

import json
import struct
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum.consensus.sickness.judge import Vitals
from kvorum.core.cluster import Configuration
from kvorum.core.errors import Refusal, RemoteError
from kvorum.core.machine import Role
from kvorum.core.status import Sickness
from kvorum.space.usage import Fullness

if TYPE_CHECKING:
    from collections.abc import Sequence

MACHINE: Final = 16
"""One message of the consensus algorithm, in its own encoding."""
FORWARD: Final = 17
"""Proposals of a follower's clients, in unbroken sequence."""
FORWARD_REPLY: Final = 18
"""What went wrong with a forward; success is told by the log alone."""
READ_INDEX: Final = 19
READ_INDEX_REPLY: Final = 20
REPORT: Final = 21
"""What a node tells every peer about itself, once per health check interval and at each new link."""
SNAPSHOT_OFFER: Final = 22
"""The receiver needs entries that are gone: it should fetch the sender's state."""
SNAPSHOT_DONE: Final = 23
"""Answer to an offer, once it is over: the index installed, or 0."""
ADMIN: Final = 24
"""A change of the membership that a node asks the leader for."""
ADMIN_REPLY: Final = 25
MEMBERS: Final = 26
"""The newest committed configuration that a member knows, so that the others can reach nodes new to them."""

POSITION: Final = 27
"""What the sender's log holds, and what it knows the receiver's to have held: a restored disk shows by it."""
RENEW: Final = 28
"""Leases that a node's clients renew."""
RENEW_REPLY: Final = 29
"""Their times to live, 0 for those that have ended; none at all if the receiver does not lead."""
CLOCK: Final = 30
"""Asks for the time of the receiver's wall clock."""
CLOCK_REPLY: Final = 31
VITALS: Final = 32
"""How long the sender waits for what, and whether it is sick; asks the receiver for the same."""
VITALS_REPLY: Final = 33
CACHE: Final = 34
"""A request of a follower's client for the memory cache; `cache.frames` has its form."""
CACHE_REPLY: Final = 35
SCAN: Final = 36
"""What the sender knows of the scans; `integrity.scan_note` has its form."""
MEMBERS_REQUEST: Final = b'{"stream": "members"}'
"""Request for a stream of one item: the MEMBERS frame of this moment, confirmed by a quorum."""

_FORWARD_HEAD: Final = struct.Struct(">BQQHB")
_FORWARD_ITEM: Final = struct.Struct(">II")
_FORWARD_REPLY: Final = struct.Struct(">BBQQBH")
_READ: Final = struct.Struct(">BQB")
_READ_REPLY: Final = struct.Struct(">BQBQ")
_ADMIN: Final = struct.Struct(">BQ")
_MEMBERS: Final = struct.Struct(">B16sQ")
_FULLNESS_SHIFT: Final = 5
_REPORT: Final = struct.Struct(">BBBQqQQQQ")
_CLOCK: Final = struct.Struct(">BQQ")
_VITALS: Final = struct.Struct(">BdBBq5I")
_POSITION: Final = struct.Struct(">BQQQQ")

VERSION: Final = 1
ADMIN_BYTES_MAX: Final = 256 * 1024
"""Largest JSON text of an ADMIN or ADMIN_REPLY frame: 64 members with the longest endpoints take 133 KB."""
_POSITION_LIMIT: Final = 2**64
"""A reply names the position after a forward, in 8 bytes."""
_DIGITS_MAX: Final = 20
_RESYNC: Final = 1
_HAS_DATA: Final = 1
_MAY_SERVE: Final = 2
_LEAVING: Final = 4
_DOUBTED: Final = 8
_BACKLOG: Final = 16
_SICKNESSES: Final = (None, *Sickness.ALL)
_DAMAGED: Final = 8
"""A flag of VITALS. The frame names the sickness `store` beside it."""
_HAS_DAMAGE: Final = 16
_REBUILDS: Final = 32

GAP: Final = 1
"""Forward reply: an earlier position is missing; send everything undecided again from ``position``."""
NOT_LEADER: Final = 2
"""Forward reply: the receiver does not lead in that term, so it proposed none of these."""
REFUSED: Final = 3
"""Forward reply: this one position was refused before proposing, certainly."""

_ROLES: Final = (Role.FOLLOWER, Role.CANDIDATE, Role.LEADER, Role.LEARNER)


class Position(NamedTuple):
    """The term and index of an entry: the last one of a log, or a committed one that a data directory has held."""

    term: int = 0
    last: int = 0

    def lacks(self, promised: Position) -> bool:
        """Whether less is here than was promised."""
        return self.term < promised.term or self.last < promised.last


class ForwardItem(NamedTuple):
    """One forwarded proposal: how long the leader may let it wait, and the payload with its tag."""

    wait_ms: int
    payload: bytes


class Forward(NamedTuple):
    """Proposals at positions ``first``, ``first + 1`` ... of the stream that this node sends in ``term``."""

    term: int
    first: int
    resync: bool
    """Positions below ``first`` will never be sent again."""
    items: list[ForwardItem]


class ForwardReply(NamedTuple):
    """Why a forward was not taken; see the reply kinds above."""

    kind: int
    term: int
    position: int
    refusal: Refusal | None = None


@dataclass(frozen=True, slots=True)
class Members:
    """A committed configuration of a cluster."""

    cluster_id: bytes
    index: int
    """Index of its entry."""
    configuration: Configuration


@dataclass(frozen=True, slots=True)
class Report:
    """A node about itself."""

    has_data: bool
    """It voted or followed a leader: nobody may take it for an empty node."""
    role: str
    may_serve: bool
    """Leader whose no-op of this term has committed."""
    term: int
    leader: int | None
    commit_index: int
    applied_index: int
    uptime_ms: int
    recorded_incarnation: int
    """Incarnation its configuration records for the seat of the node it is talking to; 0 if none yet."""
    leaving: bool = False
    """It asks the leader to remove it."""
    doubted: bool = False
    """It holds less than it has promised, and does not vote."""
    has_backlog: bool = False
    """As far as it knows, requests may have to wait until keys are ended that ran out during downtime."""
    fullness: Fullness = Fullness.ROOMY


def encode_forward(term: int, first: int, items: Sequence[ForwardItem], *, resync: bool) -> list[bytes]:
    """Parts of a FORWARD frame; payloads are not copied."""
    parts = [_FORWARD_HEAD.pack(VERSION, term, first, len(items), _RESYNC if resync else 0)]
    for wait_ms, payload in items:
        parts += (_FORWARD_ITEM.pack(wait_ms, len(payload)), payload)
    return parts


def _check_version(payload: bytes) -> None:
    if not payload or payload[0] != VERSION:
        msg = f"peer frame of version {payload[0] if payload else 'none'}; this release speaks {VERSION}"
        raise RemoteError(msg)


def decode_forward(payload: bytes) -> Forward:
    """Read a FORWARD frame. Raises RemoteError if it does not fit."""
    _check_version(payload)
    try:
        _, term, first, count, flags = _FORWARD_HEAD.unpack_from(payload)
        at = _FORWARD_HEAD.size
        items = []
        for _ in range(count):
            wait_ms, length = _FORWARD_ITEM.unpack_from(payload, at)
            at += _FORWARD_ITEM.size
            items.append(ForwardItem(wait_ms, payload[at : at + length]))
            at += length
    except struct.error as error:
        msg = f"forward frame cut short: {error}"
        raise RemoteError(msg) from error
    if at != len(payload):
        msg = f"forward frame of {len(payload)} bytes ends at {at}"
        raise RemoteError(msg)
    if first + count >= _POSITION_LIMIT:
        msg = f"forward frame begins at position {first}, where no stream comes to"
        raise RemoteError(msg)
    return Forward(term, first, bool(flags & _RESYNC), items)


def encode_forward_reply(reply: ForwardReply) -> list[bytes]:
    """Parts of a FORWARD_REPLY frame."""
    code, text = (reply.refusal.code.encode(), reply.refusal.text.encode()) if reply.refusal else (b"", b"")
    head = _FORWARD_REPLY.pack(VERSION, reply.kind, reply.term, reply.position, len(code), len(text))
    return [head, code, text]


def decode_forward_reply(payload: bytes) -> ForwardReply:
    """Read a FORWARD_REPLY frame. Raises RemoteError if it does not fit."""
    _check_version(payload)
    try:
        _, kind, term, position, code_bytes, text_bytes = _FORWARD_REPLY.unpack_from(payload)
        at = _FORWARD_REPLY.size
        code = payload[at : at + code_bytes].decode()
        text = payload[at + code_bytes : at + code_bytes + text_bytes].decode()
    except (struct.error, UnicodeDecodeError) as error:
        msg = f"forward reply does not parse: {error}"
        raise RemoteError(msg) from error
    return ForwardReply(kind, term, position, Refusal(code, text) if code else None)


def encode_read(request: int, *, confirm: bool) -> list[bytes]:
    """Parts of a READ_INDEX frame; without ``confirm`` the leader names its applied index at once."""
    return [_READ.pack(VERSION, request, 1 if confirm else 0)]


def decode_read(payload: bytes) -> tuple[int, bool]:
    """Request number and whether a quorum must confirm. Raises RemoteError if it does not fit."""
    _check_version(payload)
    try:
        _, request, confirm = _READ.unpack(payload)
    except struct.error as error:
        msg = f"read-index frame does not parse: {error}"
        raise RemoteError(msg) from error
    return request, bool(confirm)


def encode_read_reply(request: int, index: int | None) -> list[bytes]:
    """Parts of a READ_INDEX_REPLY frame; None says: not (or no longer) the leader, ask again."""
    return [_READ_REPLY.pack(VERSION, request, index is not None, index or 0)]


def decode_read_reply(payload: bytes) -> tuple[int, int | None]:
    """Request number and index, or None. Raises RemoteError if it does not fit."""
    _check_version(payload)
    try:
        _, request, confirmed, index = _READ_REPLY.unpack(payload)
    except struct.error as error:
        msg = f"read-index reply does not parse: {error}"
        raise RemoteError(msg) from error
    return request, index if confirmed else None


def encode_renewals(number: int, figures: Sequence[int]) -> list[bytes]:
    """Parts of a RENEW or RENEW_REPLY frame: the asker's number, then an id or a time to live in ms per lease."""
    return [struct.pack(f">BQ{len(figures)}Q", VERSION, number, *figures)]


def decode_renewals(payload: bytes) -> tuple[int, tuple[int, ...]]:
    """Number and figures. Raises RemoteError if they do not fit."""
    _check_version(payload)
    figures, rest = divmod(len(payload) - 9, 8)
    if rest or figures < 0:
        msg = f"renewal frame of {len(payload)} bytes"
        raise RemoteError(msg)
    _, number, *found = struct.unpack(f">BQ{figures}Q", payload)
    return number, tuple(found)


def encode_clock(number: int, wall_ms: int) -> list[bytes]:
    """Parts of a CLOCK or CLOCK_REPLY frame: the asker's number, and in a reply the milliseconds since 1970."""
    return [_CLOCK.pack(VERSION, number, wall_ms)]


def decode_clock(payload: bytes) -> tuple[int, int]:
    """Number and time. Raises RemoteError if they do not fit."""
    _check_version(payload)
    if len(payload) != _CLOCK.size or payload[-8]:
        msg = f"clock frame of {len(payload)} bytes, or with a time that no clock shows"
        raise RemoteError(msg)
    _, number, wall_ms = _CLOCK.unpack(payload)
    return number, wall_ms


def encode_vitals(stamp: float, vitals: Vitals) -> list[bytes]:
    """Parts of a VITALS or VITALS_REPLY frame; ``stamp`` is the asker's clock."""
    flags = vitals.ails | vitals.aside << 1 | vitals.can_lead << 2
    flags |= _HAS_DAMAGE * vitals.is_damaged | _REBUILDS * vitals.rebuilds
    leader = -1 if vitals.leader is None else vitals.leader
    waits_us = [min(int(vitals.waits.get(reason, 0) * 1e6), 2**32 - 1) for reason in Sickness.ALL]
    sickness = vitals.sickness
    if sickness == Sickness.DAMAGED:
        sickness, flags = Sickness.STORE, flags | _DAMAGED
    return [_VITALS.pack(VERSION, stamp, _SICKNESSES.index(sickness), flags, leader, *waits_us)]


def decode_vitals(payload: bytes) -> tuple[float, Vitals]:
    """Stamp and vitals; further bytes belong to later releases. Raises RemoteError if they do not fit."""
    _check_version(payload)
    try:
        _, stamp, number, flags, leader, *waits_us = _VITALS.unpack_from(payload)
        sickness = Sickness.DAMAGED if flags & _DAMAGED else _SICKNESSES[number]
    except (struct.error, IndexError) as error:
        msg = f"vitals frame does not parse: {error}"
        raise RemoteError(msg) from error
    waits = {reason: wait_us / 1e6 for reason, wait_us in zip(Sickness.ALL, waits_us, strict=True)}
    ails, aside, can_lead = (bool(flags & bit) for bit in (1, 2, 4))
    is_damaged, rebuilds = bool(flags & (_DAMAGED | _HAS_DAMAGE)), bool(flags & _REBUILDS)
    return stamp, Vitals(waits, sickness, ails, aside, can_lead, None if leader < 0 else leader, is_damaged, rebuilds)


def encode_report(report: Report) -> list[bytes]:
    """Parts of a REPORT frame."""
    flags = (_HAS_DATA if report.has_data else 0) | (_MAY_SERVE if report.may_serve else 0)
    flags |= (_LEAVING if report.leaving else 0) | (_DOUBTED if report.doubted else 0)
    flags |= _BACKLOG if report.has_backlog else 0
    flags |= report.fullness << _FULLNESS_SHIFT
    leader = -1 if report.leader is None else report.leader
    return [
        _REPORT.pack(
            VERSION,
            flags,
            _ROLES.index(report.role),
            report.term,
            leader,
            report.commit_index,
            report.applied_index,
            report.uptime_ms,
            report.recorded_incarnation,
        )
    ]


def decode_report(payload: bytes) -> Report:
    """Read a REPORT frame. Raises RemoteError if it does not fit."""
    _check_version(payload)
    try:
        _, flags, role, term, leader, commit, applied, uptime_ms, recorded = _REPORT.unpack(payload)
        name = _ROLES[role]
    except (struct.error, IndexError) as error:
        msg = f"report frame does not parse: {error}"
        raise RemoteError(msg) from error
    return Report(
        has_data=bool(flags & _HAS_DATA),
        role=name,
        may_serve=bool(flags & _MAY_SERVE),
        term=term,
        leader=None if leader < 0 else leader,
        commit_index=commit,
        applied_index=applied,
        uptime_ms=uptime_ms,
        recorded_incarnation=recorded,
        leaving=bool(flags & _LEAVING),
        doubted=bool(flags & _DOUBTED),
        has_backlog=bool(flags & _BACKLOG),
        fullness=Fullness(min(flags >> _FULLNESS_SHIFT & 3, Fullness.FULL)),
    )


def encode_position(own: Position, promised: Position) -> list[bytes]:
    """Parts of a POSITION frame: what the sender holds, and what it knows the receiver to have promised."""
    return [_POSITION.pack(VERSION, *own, *promised)]


def decode_position(payload: bytes) -> tuple[Position, Position]:
    """What the sender holds, and what this node has promised. Raises RemoteError if it does not fit."""
    _check_version(payload)
    try:
        _, term, index, promised_term, promised_index = _POSITION.unpack(payload)
    except struct.error as error:
        msg = f"position frame does not parse: {error}"
        raise RemoteError(msg) from error
    return Position(term, index), Position(promised_term, promised_index)


def encode_admin(number: int, content: dict[str, Any]) -> list[bytes]:
    """Parts of an ADMIN or ADMIN_REPLY frame: the asker's number and a JSON object."""
    return [_ADMIN.pack(VERSION, number), json.dumps(content).encode()]


def _parse_int(digits: str) -> int:
    if len(digits) > _DIGITS_MAX:
        msg = f"it holds a number of {len(digits)} digits"
        raise ValueError(msg)
    return int(digits)


def decode_admin(payload: bytes) -> tuple[int, dict[str, Any]]:
    """Number and JSON object. Raises RemoteError if it does not fit."""
    _check_version(payload)
    try:
        _, number = _ADMIN.unpack_from(payload)
        if len(payload) > ADMIN_BYTES_MAX + _ADMIN.size:
            msg = f"it is longer than {ADMIN_BYTES_MAX} bytes"
            raise ValueError(msg)
        content = json.loads(payload[_ADMIN.size :], parse_int=_parse_int)
        json.dumps(content, ensure_ascii=False).encode()  # halves of characters, which no endpoint or log may hold
        if not isinstance(content, dict):
            msg = "it is no JSON object"
            raise ValueError(msg)  # noqa: TRY004 - turned into a RemoteError right here
    except (struct.error, ValueError, RecursionError) as error:
        msg = f"membership frame does not parse: {error}"
        raise RemoteError(msg) from error
    return number, content


def encode_members(members: Members) -> list[bytes]:
    """Parts of a MEMBERS frame: cluster id, index of the configuration's entry, the configuration as in the log."""
    return [_MEMBERS.pack(VERSION, members.cluster_id, members.index), members.configuration.encode()]


def decode_members(payload: bytes) -> Members:
    """Read a MEMBERS frame. Raises RemoteError if it does not fit."""
    _check_version(payload)
    try:
        _, cluster_id, index = _MEMBERS.unpack_from(payload)
        return Members(cluster_id, index, Configuration.decode(payload[_MEMBERS.size :]))
    except (struct.error, ValueError) as error:
        msg = f"members frame does not parse: {error}"
        raise RemoteError(msg) from error
