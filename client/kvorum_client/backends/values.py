"""
Values of any size that end at an exact time.

=============================  ====================================================================================
``("value", *key)``            the head: its kind, its deadline, then the value, or the id and number of its chunks
``("chunks", *key)``           that id again, so that a writer finds what to delete without reading the old value
``("chunks", *key, id, n)``    a chunk
=============================  ====================================================================================

Chunks are uploaded under a new id with a short TTL, which removes those of a writer that dies. One commit then writes
the head, gives the chunks its TTL, and deletes the chunks that they replace. A reader takes both from one snapshot.

The cluster deletes a key a little after its TTL, so readers also compare the deadline with their own clock.
"""

from __future__ import annotations

import hashlib
import itertools
import math
import secrets
import struct
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_client._api.inspection import Inspector, Unchanged
from kvorum_client.database import AsyncTransaction, QuotaExceededError, UnavailableError
from kvorum_idl.clock import wall

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence

    from kvorum_client.database import AsyncDatabase

type Name = tuple[Any, ...]
"""The key of a value. None begins with another one."""
type _Also = Callable[[AsyncTransaction], None] | None
"""Adds further writes to the commit of a value. It must not read."""

CHUNK_BYTES: Final = 1_000_000
"""A larger value is split."""
COMMIT_BYTES: Final = 4_000_000
COMMIT_VALUES: Final = 250
"""With the longest keys, each named twice, they still fit into a transaction beside `COMMIT_BYTES`."""
VALUE_BYTES_MAX: Final = 1_000_000_000
_COMPARED_BYTES_MAX: Final = 100_000
"""To send a larger value back as a commit's condition costs more than to read it again."""
UPLOAD_TTL_S = 600.0
UPLOADS_MAX: Final = 3
"""How often a value is uploaded if its chunks are cleared before the commit."""
KEY_CHARACTERS_MAX: Final = 1000
TTL_MIN_S: Final = 0.1
TTL_MAX_S: Final = 3650 * 86_400

_HEAD: Final = struct.Struct("<?d")
_CHUNKS: Final = struct.Struct("<16sI")


class Head(NamedTuple):
    """What is stored under the key of a value."""

    is_split: bool
    until: float
    """When it ends, in seconds since 1970; infinite if it stays."""
    body: bytes

    @property
    def size(self) -> int:
        """The value's size in bytes; rounded up to whole chunks if the value is split."""
        return int(_CHUNKS.unpack(self.body)[1] * CHUNK_BYTES) if self.is_split else len(self.body)


def fitting(key: str) -> str | bytes:
    """A key that nobody lists, and that may come from a request: itself, or a hash if it is long or not Unicode."""
    encoded = key.encode(errors="surrogatepass")
    is_fit = len(key) <= KEY_CHARACTERS_MAX and encoded == key.encode(errors="ignore")
    return key if is_fit else hashlib.sha256(encoded).digest()


def between(first: Name, last: Name, part: str = "value") -> dict[str, Any]:
    """The bounds of a range, from the key ``first`` to the last key that is ``last`` or begins with it."""
    return {"begin": (part, *first), "end": (part, *last, True)}  # True sorts after text, bytes and numbers


def _head(stored: bytes | None) -> Head | None:
    if stored is None:
        return None
    is_split, until = _HEAD.unpack_from(stored)
    return Head(is_split, until, stored[_HEAD.size :]) if until > wall() else None


def _packed(head: Head) -> bytes:
    return _HEAD.pack(head.is_split, head.until) + head.body


def _ttl_until(until: float) -> float | None:
    """The TTL of a key that ends then."""
    left = until - wall()
    return None if left > TTL_MAX_S else max(left, TTL_MIN_S)


def _batches(values: Mapping[Name, bytes]) -> Iterator[dict[Name, bytes]]:
    """Parts that each fit into a commit."""
    batch: dict[Name, bytes] = {}
    size = 0
    for key, value in values.items():
        if batch and (len(batch) == COMMIT_VALUES or size + len(value) > COMMIT_BYTES):
            yield batch
            batch, size = {}, 0
        batch[key] = value
        size += len(value)
    if batch:
        yield batch


class _ChunksGoneError(Exception):
    """Uploaded chunks were cleared, or have expired, before their commit."""


class Values:
    """The values in one subspace. Methods that take a transaction need one of `db`."""

    def __init__(self, db: AsyncDatabase) -> None:
        self.db = db.with_codec("bytes")
        self._last_seen: tuple[Name, Head] | None = None
        """What `get` has read or `set_if` has written last. It is only a guess at what is stored."""

    # --- reading ------------------------------------------------------------------------------------------------------

    async def get_many(self, keys: Sequence[Name]) -> list[bytes | None]:
        """Values of one moment; None for each that is missing."""
        heads = [*map(_head, await self.db.get_many([("value", *key) for key in keys]))]
        if any(head and head.is_split for head in heads):
            return await self.db.run(lambda tr: self.read(tr, keys))
        return [head.body if head else None for head in heads]

    async def get(self, key: Name) -> bytes | None:
        """One value."""
        head = _head(await self.db.get(("value", *key)))
        if head and head.is_split:
            return (await self.db.run(lambda tr: self.read(tr, [key])))[0]
        if head:
            self._remember(key, head)
        return head.body if head else None

    def _remember(self, key: Name, head: Head) -> None:
        self._last_seen = (key, head) if len(head.body) <= _COMPARED_BYTES_MAX else None

    async def exists(self, key: Name) -> bool:
        """Whether there is such a value; its chunks are not fetched."""
        return _head(await self.db.get(("value", *key))) is not None

    async def deadline(self, key: Name) -> float | None:
        """When a value ends: infinite if it stays, and None if it is missing."""
        head = _head(await self.db.get(("value", *key)))
        return None if head is None else head.until

    async def heads(self, tr: AsyncTransaction, keys: Sequence[Name]) -> list[Head | None]:
        """The heads of values that have not ended."""
        return [*map(_head, await tr.get_many([("value", *key) for key in keys]))]

    async def read(self, tr: AsyncTransaction, keys: Sequence[Name]) -> list[bytes | None]:
        """Do `get_many` in a transaction."""
        return [await self.whole(tr, key, head) for key, head in zip(keys, await self.heads(tr, keys), strict=True)]

    async def items(self, tr: AsyncTransaction, start: Name, **options: Any) -> dict[Name, bytes]:
        """The values whose keys begin with ``start``, in order; the options are those of a range."""
        found = await tr.items(("value", *start), **options)
        values = {key[1:]: await self.whole(tr, key[1:], _head(stored)) for key, stored in found}
        return {key: value for key, value in values.items() if value is not None}

    async def keys(self, tr: AsyncTransaction, start: Name, **options: Any) -> list[Name]:
        """The keys of `items`, and those of values that have only just ended."""
        return [key[1:] for key in await tr.keys(("value", *start), **options)]

    async def children(self, start: Name, limit: int | None = None) -> list[Any]:
        """The different elements that follow ``start`` in keys, with one read for each."""
        found: list[Any] = []

        async def following(tr: AsyncTransaction) -> list[Name]:
            return await self.keys(tr, start, begin=("value", *start, found[-1], True) if found else None, limit=1)

        while len(found) != limit and (keys := await self.db.run(following)):
            found.append(keys[0][len(start)])
        return found

    async def whole(self, tr: AsyncTransaction, key: Name, head: Head | None) -> bytes | None:
        """The value of a head that this transaction has read."""
        if head is None or not head.is_split:
            return head.body if head else None
        upload, count = _CHUNKS.unpack(head.body)
        chunks = await tr.snapshot.items(("chunks", *key, upload))
        if len(chunks) == count:
            return b"".join(chunk for _, chunk in chunks)
        if head.until < math.inf:
            return None  # they are expiring, and this machine's clock is behind
        msg = f"key {key!r}: {count - len(chunks)} of the value's {count} chunks were deleted by another program"
        raise ValueError(msg)

    # --- writing ------------------------------------------------------------------------------------------------------

    async def set_many(self, values: Mapping[Name, bytes], until: float = math.inf) -> None:
        """Write any number of values, in as many commits as that takes."""
        for batch in _batches(values):
            await self.overwrite(batch, until)

    async def overwrite(self, values: Mapping[Name, bytes], until: float, also: _Also = None) -> None:
        """Write values in one commit. That is one request, unless an old or a new value is split."""

        async def choose(tr: AsyncTransaction) -> list[Name]:
            if also:
                also(tr)
            return [*values]

        has_no_chunks = {("chunks", *key): None for key in values}
        if not await self._write_if(has_no_chunks, values, until, also):
            await self.write(values, until, choose)

    async def write_unless_changed(
        self, values: Mapping[Name, bytes], since: int, spans: Iterable[tuple[Name, Name]]
    ) -> bool:
        """
        Try to write values with one request; returns whether it did.

        It does not if an old or a new value is split, or if a value `between` the keys of a span has changed after the
        version ``since``.
        """
        pack, bounds = self.db.space.pack, itertools.starmap(between, spans)
        unchanged = Unchanged(since, [(pack(each["begin"]), pack(each["end"])) for each in bounds])
        has_no_chunks = {("chunks", *key): None for key in values}
        return 0 < len(values) <= COMMIT_VALUES and await self._write_if(
            has_no_chunks, values, math.inf, None, unchanged
        )

    async def set_if(self, key: Name, value: bytes, until: float, *, exists: bool) -> bool:
        """
        Write a value only if there is one, or only if there is none; returns whether it did.

        That is one request if the key is missing as expected, or still has what `get` or this call has seen last, as a
        session has. Where a refusal is common, use `check_and_set`.
        """
        expected = self._guess_keys(key, exists=exists)
        is_written = expected is not None and await self._write_if(expected, {key: value}, until)
        is_written = is_written or await self.check_and_set(key, value, until, exists=exists)
        if is_written:
            self._remember(key, Head(False, until, value))
        return is_written

    def _guess_keys(self, key: Name, *, exists: bool) -> dict[Name, bytes | None] | None:
        """What the keys of a value probably hold if it ``exists``, or if it does not; None if there is no guess."""
        if not exists:
            return {("value", *key): None, ("chunks", *key): None}
        seen_key, head = self._last_seen or (None, None)
        if head is None or seen_key != key or head.until <= wall():
            return None
        return {("value", *key): _packed(head)}

    async def check_and_set(self, key: Name, value: bytes, until: float, also: _Also = None, *, exists: bool) -> bool:
        """Do `set_if` with a read first, so that a refusal commits nothing."""

        async def choose(tr: AsyncTransaction) -> list[Name]:
            (old,) = await self.heads(tr, [key])
            if (old is not None) != exists:
                return []
            if len(value) <= CHUNK_BYTES:
                await self.replace(tr, key, old, Head(False, until, value))
            if also:
                also(tr)
            return [key]

        if len(value) <= CHUNK_BYTES:
            return bool(await self.db.run(choose))
        return bool(await self.write({key: value}, until, choose))

    async def _write_if(
        self,
        expected: Mapping[Name, bytes | None],
        values: Mapping[Name, bytes],
        until: float,
        also: _Also = None,
        unchanged: Unchanged | None = None,
    ) -> bool:
        """Write values without a read, if they need no chunks and keys hold what is ``expected``; says if it did."""
        lengths = [len(value) for value in values.values()]
        if max(lengths) > CHUNK_BYTES or sum(lengths) > COMMIT_BYTES:
            return False
        db = self.db
        tr = AsyncTransaction(db.client.transaction(), db.space, db.codec)
        for key, value in values.items():
            tr.set(("value", *key), _packed(Head(False, until, value)), ttl=_ttl_until(until))
        if also:
            also(tr)
        conditions = {db.space.pack(key): stored for key, stored in expected.items()}
        return await Inspector(db.client).commit_if(tr.client, conditions, unchanged)

    async def write(
        self,
        values: Mapping[Name, bytes],
        until: float = math.inf,
        choose: Callable[[AsyncTransaction], Awaitable[Collection[Name]]] | None = None,
    ) -> list[Name]:
        """Write values in one commit, or those of them that ``choose`` names in its transaction; returns their keys."""
        heads: dict[Name, Head] = {}
        uploads: list[Name] = []

        async def publish(tr: AsyncTransaction) -> list[Name]:
            chosen = values if choose is None else await choose(tr)
            await self.put(tr, {key: heads[key] for key in chosen})
            for key in heads.keys() - chosen:
                if heads[key].is_split:
                    tr.clear(("chunks", *key, _CHUNKS.unpack(heads[key].body)[0]))
            return [*chosen]

        for _ in range(UPLOADS_MAX):
            room = COMMIT_BYTES
            try:
                for key, value in sorted(values.items(), key=lambda item: len(item[1])):
                    is_split = len(value) > min(room, CHUNK_BYTES)
                    heads[key] = Head(is_split, until, await self._upload(key, value, uploads) if is_split else value)
                    room -= 0 if is_split else len(value)
                return await self.db.run(publish)
            except _ChunksGoneError:
                continue
            except QuotaExceededError:  # else its chunks would keep everybody from writing until they expire
                for upload in uploads:
                    await self.db.clear(upload)
                raise
        msg = f"nothing was written: {UPLOADS_MAX} uploads were cleared, or took more than {UPLOAD_TTL_S:g} s"
        raise UnavailableError(msg)

    async def _upload(self, key: Name, value: bytes, uploads: list[Name]) -> bytes:
        if len(value) > VALUE_BYTES_MAX:
            msg = f"key {key!r}: the value has {len(value):,} bytes; the limit is {VALUE_BYTES_MAX:,}"
            raise ValueError(msg)
        upload, starts = secrets.token_bytes(16), range(0, len(value), CHUNK_BYTES)
        uploads.append(("chunks", *key, upload))
        for number, start in enumerate(starts):
            await self.db.set(("chunks", *key, upload, number), value[start : start + CHUNK_BYTES], ttl=UPLOAD_TTL_S)
        return _CHUNKS.pack(upload, len(starts))

    async def put(self, tr: AsyncTransaction, heads: Mapping[Name, Head]) -> None:
        """Write heads, and have their chunks end with them."""
        await self._drop_chunks(tr, [*heads], but={head.body for head in heads.values() if head.is_split})
        for key, head in heads.items():
            ttl = _ttl_until(head.until)
            tr.set(("value", *key), _packed(head), ttl=ttl)
            if not head.is_split:
                continue
            upload, count = _CHUNKS.unpack(head.body)
            if await tr.count(("chunks", *key, upload)) != count:
                raise _ChunksGoneError
            tr.set(("chunks", *key), head.body, ttl=ttl)
            for number in range(count):
                if ttl is None:
                    tr.persist(("chunks", *key, upload, number))
                else:
                    tr.expire(("chunks", *key, upload, number), ttl)

    async def replace(self, tr: AsyncTransaction, key: Name, old: Head | None, new: Head) -> None:
        """Do `put` for a key whose head this transaction has read. Chunks that have ended are left to their TTL."""
        if new.is_split or (old is not None and old.is_split):
            await self.put(tr, {key: new})
        else:
            tr.set(("value", *key), _packed(new), ttl=_ttl_until(new.until))

    async def touch(
        self, key: Name, until: float, also: Callable[[AsyncTransaction, Name, Head], None] | None = None
    ) -> bool:
        """Give a value another deadline; returns whether there is one."""

        async def touched(tr: AsyncTransaction) -> bool:
            (old,) = await self.heads(tr, [key])
            if old is None:
                return False
            new = old._replace(until=until)
            await self.replace(tr, key, old, new)
            if also:
                also(tr, key, new)
            return True

        try:
            return await self.db.run(touched)
        except _ChunksGoneError:
            return False

    # --- deleting -----------------------------------------------------------------------------------------------------

    async def remove_many(
        self, keys: Iterable[Name], also: Callable[[AsyncTransaction, Name], None] | None = None
    ) -> int:
        """Delete any number of values; returns how many there were."""

        async def removed(tr: AsyncTransaction) -> int:
            heads = await self.heads(tr, batch)
            await self._drop_chunks(tr, [key for key, head in zip(batch, heads, strict=True) if head and head.is_split])
            tr.delete_many([("value", *key) for key in batch])
            for key in itertools.compress(batch, heads) if also else ():
                also(tr, key)  # type: ignore[misc]
            return sum(head is not None for head in heads)

        left, count = iter(dict.fromkeys(keys)), 0
        while batch := [*itertools.islice(left, COMMIT_VALUES)]:
            count += await self.db.run(removed)
        return count

    async def discard(self, tr: AsyncTransaction, keys: Sequence[Name]) -> None:
        """Delete values without fetching them."""
        await self._drop_chunks(tr, keys)
        tr.delete_many([("value", *key) for key in keys])

    async def _drop_chunks(self, tr: AsyncTransaction, keys: Sequence[Name], but: Collection[bytes] = ()) -> None:
        """Delete the published chunks of values; those that others are uploading stay."""
        for key, found in zip(keys, await tr.get_many([("chunks", *key) for key in keys]), strict=True):
            if found is not None and found not in but:
                tr.delete(("chunks", *key))
                tr.clear(("chunks", *key, _CHUNKS.unpack(found)[0]))

    async def clear(self, start: Name = ()) -> None:
        """Delete all values whose keys begin with ``start``, in one commit."""

        async def cleared(tr: AsyncTransaction) -> None:
            self.clear_between(tr, start, start)

        await self.db.run(cleared)

    def clear_between(self, tr: AsyncTransaction, first: Name, last: Name) -> None:
        """Delete the values that are `between` two keys."""
        for part in ("value", "chunks"):
            tr.clear(part, **between(first, last, part))
