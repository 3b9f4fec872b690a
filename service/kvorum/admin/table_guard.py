"""
The one check that keeps the commands, the console and the import from breaking a table.

A table's records and indexes must change together. So a tool may write all keys of a table, or none.
"""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING, Final

from kvorum.core.limits import KEY_BYTES_CEILING
from kvorum_client._calls.refusals import retold
from kvorum_client._transactions.overlay import DEFAULT_FAMILY
from kvorum_client.errors import PermissionDeniedError
from kvorum_client.subspace import BEHIND_ALL
from kvorum_client.tuples import pack, unpack

if TYPE_CHECKING:
    from kvorum_client import KvorumClient, Transaction

type Span = tuple[bytes, bytes]

_PARTS: Final = [pack((name,)) for name in ("definition", "index", "record", "unique", "walk")]
"""What follows a table's name in its keys, in order."""
_BETWEEN_STRINGS: Final = re.compile(rb"\0(?=\x02)")
_SAMPLE: Final = 10


def alone(key: bytes) -> Span:
    """The range of one key."""
    return key, key + b"\0"


async def table_cut_by(
    client: KvorumClient, span: Span, family: str | None = None, version: int | None = None
) -> bytes | None:
    """
    The prefix of a table of which a range has only a part, now or at a version. Most ranges need no request.

    Raises:
        PermissionDeniedError: If the user may read nothing that tells.
    """
    if (family or DEFAULT_FAMILY) != DEFAULT_FAMILY:
        return None
    for prefix, part in _possible_cuts(*span).items():
        tr = client.transaction()
        if version is not None:
            tr.set_read_version(version)
        if await _is_table(tr, prefix, part, span):
            return prefix
    return None


def _possible_cuts(begin: bytes, end: bytes) -> dict[bytes, Span]:
    """The tables that a range would cut, each with a part that it reaches. Such a table's prefix begins a bound."""
    cuts = {}
    for bound in (begin, end):
        for found in _BETWEEN_STRINGS.finditer(bound, 0, KEY_BYTES_CEILING):
            prefix = bound[: found.end()]
            parts = [(prefix + part, prefix + part + BEHIND_ALL) for part in _PARTS]
            reached = [(low, high) for low, high in parts if begin < high and low < end]
            if reached and (parts[0][0] < begin or end < parts[-1][1]):
                cuts[prefix] = reached[0]
    return cuts


async def _is_table(tr: Transaction, prefix: bytes, part: Span, span: Span) -> bool:
    """The definition tells. A user who may not read it is judged by the first values that are to be had."""
    from kvorum_client.tables._stored import is_definition  # noqa: PLC0415 - it would slow every command's start

    try:
        return is_definition(await tr.get(prefix + _PARTS[0]))
    except PermissionDeniedError as problem:
        for bounds in (part, span):
            with contextlib.suppress(PermissionDeniedError):
                return any(_is_of_table(value) for _, value in await tr.get_range(*bounds, limit=_SAMPLE))
        raise retold(problem, f"{problem}; such keys may belong to a table, and only a read can tell") from None


def _is_of_table(value: bytes) -> bool:
    """Whether it has the form of a record, or of a pointer to one."""
    with contextlib.suppress(ValueError):
        if value.startswith(b'"'):
            return bool(unpack(bytes.fromhex(value[1:-1].decode())))
    return b',"$sort":{' in value
