"""What the calls that change records by their keys read and write, in one transaction."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

from kvorum_client.tables import _writing
from kvorum_client.tables._writing import Write, keeping_ttl, without_end

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum_client._transactions.transaction import Transaction
    from kvorum_client.tables._records import Records
    from kvorum_client.tables._rows import Row
    from kvorum_client.tables._stored import Place

type Existing = Literal["replace", "keep", "refuse"]
"""What a write does to a record with its key: replace it, replace it and keep its TTL, or raise."""
type GetMany = Callable[[list[bytes]], Awaitable[list[bytes | None]]]


async def put[R](
    tr: Transaction,
    place: Place,
    records: Records[R],
    rows: dict[bytes, tuple[R, Row]],
    *,
    ttl_s: float | None,
    existing: Existing,
) -> None:
    """Store what `Records.rows` has given."""
    keeps_ttl = existing == "keep"
    lasting = without_end(tr, place, rows if ttl_s is None else ())
    # The stored indexes are usually those of this code, so their entries are read in the same request.
    likely = [] if keeps_ttl or len(lasting) == len(rows) else records.exclusive_entries(place, rows)
    reads = tr.get_many([place.definition, *map(place.records.__add__, rows), *likely])
    defined, *found = await (tr._with_ttls(reads) if keeps_ttl else reads)  # noqa: SLF001 - of this package
    definition, writes = place.writable(defined), []
    columns = records.columns(definition)
    for (key, (record, row)), stored in zip(rows.items(), found, strict=False):
        if existing == "refuse" and stored is not None:
            raise place.duplicate(place.key_fields, key, key)
        old = records.shape.decode(stored)
        write = Write(key, old, columns(record, row).put(stored, old), ttl_s, is_lasting=key in lasting)
        writes.append(await keeping_ttl(tr, place, write) if keeps_ttl and stored else write)
    holders = dict(zip(likely, found[len(rows) :], strict=True))
    await _writing.write(tr, place, definition.indexes.values(), writes, holders)


async def before_update[R](tr: Transaction, place: Place, records: Records[R], key: list[bytes]) -> R | None:
    """Read the record that an update will change, by the spellings of its key."""
    defined, found = await tr._with_ttls(look_up(tr.get_many, place, [key]))  # noqa: SLF001 - of this package
    return records.reading(place, defined).each(found)[0]


async def delete[R](tr: Transaction, place: Place, records: Records[R], keys: list[list[bytes]]) -> int:
    """Delete records by the spellings of their keys, and return how many existed."""
    defined, found = await look_up(tr.get_many, place, keys)
    writes = {key: Write(key, records.shape.decode(stored), None) for key, stored in found if stored is not None}
    await _writing.write(tr, place, place.defined(defined).indexes.values(), [*writes.values()], {})
    return len(writes)


async def look_up(
    get_many: GetMany, place: Place, keys: list[list[bytes]]
) -> tuple[bytes | None, list[tuple[bytes, bytes | None]]]:
    """The definition; and for each key, the first of its spellings that has a record, with that record."""
    spelt = [key for spellings in keys for key in spellings]
    defined, *values = await get_many([place.definition, *map(place.records.__add__, spelt)])
    stored = {key: value for key, value in zip(spelt, values, strict=True) if value is not None}
    chosen = [next(filter(stored.__contains__, spellings), spellings[0]) for spellings in keys]
    return defined, [(key, stored.get(key)) for key in chosen]
