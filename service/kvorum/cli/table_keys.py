"""What the key commands do with the keys of a table: they delete a record with its entries, and refuse all else."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from kvorum.admin.table_guard import Span, alone, table_cut_by
from kvorum_client import KvorumError
from kvorum_client.subspace import Subspace
from kvorum_client.tuples import pack, unpack

if TYPE_CHECKING:
    from kvorum_client import KvorumClient, Transaction


async def must_leave_tables_whole(client: KvorumClient, span: Span, family: str | None) -> None:
    """Raise KvorumError if a range has only a part of a table."""
    if table := await table_cut_by(client, span, family):
        raise _refusal(table)


async def delete_key(client: KvorumClient, key: bytes, family: str | None) -> Transaction:
    """Delete a key, and return the transaction that did. A table's record takes its index entries with it."""
    if (table := await table_cut_by(client, alone(key), family)) is None:
        async with client.transaction() as transaction:
            transaction.delete(key, family=family)
        return transaction
    if key.startswith(records := table + pack(("record",))) and key != records:
        return await client.run(lambda tr: _delete_record(tr, table, key.removeprefix(records)))
    raise _refusal(table)


async def _delete_record(tr: Transaction, table: bytes, key: bytes) -> Transaction:
    """The stored definition names all indexes, so this needs no class."""
    from kvorum_client.tables._rows import Row
    from kvorum_client.tables._stored import Place
    from kvorum_client.tables._writing import Write, write

    defined, stored = await tr.get_many([table + pack(("definition",)), table + pack(("record",)) + key])
    if defined is not None and stored is not None:
        *path, name = unpack(table)
        place = Place(Subspace(tuple(path)), str(name), json.loads(defined)["key"], lambda _: None)
        await write(tr, place, place.defined(defined).indexes.values(), [Write(key, Row.decode(stored), None)], {})
    return tr


def _refusal(table: bytes) -> KvorumError:
    return KvorumError(
        f"this would change a part of the table {unpack(table)[-1]!r}, and its indexes would not follow. Change "
        "records through the table, in a program. kvorum delete can remove one record, or the whole table"
    )
