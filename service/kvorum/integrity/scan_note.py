"""
The note that a node sends to its peers about the scan, and the file ``scan``.

Both are a checksum and JSON. Without the checksum, a flipped bit could look like a replica that differs.
"""

from __future__ import annotations

import json
from contextlib import contextmanager
from enum import StrEnum
from typing import TYPE_CHECKING, Any, NamedTuple
from zlib import crc32

from kvorum.integrity.scan_state import UNNAMED_STORE, Replica, Round, ScanState, differences_among
from kvorum.statemachine.upkeep.pieces import END

if TYPE_CHECKING:
    from collections.abc import Iterator


class Step(StrEnum):
    """What all nodes do for one piece, in this order. Only `READ` holds a view."""

    PREPARE = "prepare"
    """Fetch the tables at `Order.begin` from the disk."""
    READ = "read"
    """Read rows at `Order.applied_index`, and answer with the key that was reached."""
    HASH = "hash"
    """Answer with the hash up to `Order.end`, and with the key at which the next piece may begin."""


class Order(NamedTuple):
    """What the leader asks of all nodes."""

    scan: Round
    serial: int
    """Tells a repeated piece from the attempt before."""
    step: Step
    begin: bytes
    applied_index: int = 0
    end: bytes = b""


class Answer(NamedTuple):
    """A node has finished a step. An answer without a key has no result."""

    key: bytes = b""
    piece_hash: str = ""


class Note(NamedTuple):
    """All that a node has to say. A note replaces the one before, so repeating it makes up for any lost frame."""

    state: ScanState
    replica: Replica
    can_read: bool
    order: Order | None
    """The order that the node follows. The leader gives an order by following it."""
    answer: Answer | None


def encode_note(note: Note) -> bytes:
    """The payload of a SCAN frame."""
    return _sealed(note._asdict() | {"state": _state_fields(note.state)})


def decode_note(data: bytes) -> Note:
    """Raises ValueError unless `encode_note` has made the data."""
    with _unsealed(data) as found:
        order = _order(*found["order"]) if found["order"] else None
        answer = _answer(*found["answer"]) if found["answer"] else None
        return Note(_state(found["state"]), _replica(*found["replica"]), bool(found["can_read"]), order, answer)


def encode_file(state: ScanState) -> bytes:
    """The state, as the file `scan` holds it."""
    return _sealed(_state_fields(state))


def decode_file(data: bytes) -> ScanState:
    """Raises ValueError unless `encode_file` or 0.10.0 has made the data."""
    with _unsealed(data) as found:
        return _state(found) if "compared" in found else _state_without_pieces(found)


def _sealed(fields: dict[str, Any]) -> bytes:
    text = json.dumps(fields, default=bytes.hex).encode()
    return b"%08x %s" % (crc32(text), text)


@contextmanager
def _unsealed(data: bytes) -> Iterator[Any]:
    checksum, _, text = data.partition(b" ")
    if int(checksum, 16) != crc32(text):
        msg = "its checksum is wrong"
        raise ValueError(msg)
    try:
        yield json.loads(text)
    except (KeyError, TypeError, OverflowError, RecursionError) as error:
        msg = f"it has another form: {error!r}"
        raise ValueError(msg) from error


def _state_fields(state: ScanState) -> dict[str, Any]:
    return vars(state) | {"differences": list(state.differences.items()), "outvoted": list(state.outvoted.items())}


def _state(found: dict[str, Any]) -> ScanState:
    latest, complete = _rounds(found)
    differences = {(_replica(*one), _replica(*other)): int(number) for (one, other), number in found["differences"]}
    outvoted = {_replica(*replica): int(number) for replica, number in found.get("outvoted", ())}  # 0.11.0 has none
    compared, visited = bytes.fromhex(found["compared"]), bytes.fromhex(found["visited"])
    return ScanState(latest, compared, visited, complete, differences, outvoted)


def _state_without_pieces(found: dict[str, Any]) -> ScanState:
    """An incomplete round of 0.10.0 is repeated once all voters can take part."""
    latest, complete = _rounds(found)
    complete_number = complete.number if complete else 0
    hashes = {_replica(node_id, incarnation, UNNAMED_STORE): text for node_id, incarnation, text in found["unequal"]}
    compared = END if latest.number == complete_number else b""
    return ScanState(latest, compared, END, complete, differences_among(hashes, complete_number))


def _rounds(found: dict[str, Any]) -> tuple[Round, Round | None]:
    return _round(*found["latest"]), _round(*found["complete"]) if found["complete"] else None


def _round(number: int, applied_index: int, began_ms: int) -> Round:
    return Round(int(number), int(applied_index), int(began_ms))


def _replica(node_id: int, incarnation: int, store: str) -> Replica:
    return Replica(int(node_id), int(incarnation), str(store))


def _order(scan: list[int], serial: int, step: str, begin: str, applied_index: int, end: str) -> Order:
    return Order(_round(*scan), int(serial), Step(step), bytes.fromhex(begin), int(applied_index), bytes.fromhex(end))


def _answer(key: str, piece_hash: str) -> Answer:
    return Answer(bytes.fromhex(key), str(piece_hash))
