"""The notation of the key commands with ``--url``: the keys and values that programs have with ``kvorum.connect``."""

# ruff: noqa: ARG002, D102 - the notations share the methods that `Keys` describes

from __future__ import annotations

import codecs
import json
import os
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any

from kvorum.cli.byte_keys import STDIN, Keys, read_stdin
from kvorum.cli.notation import read_json, read_key, show_json, show_key, show_python, without_line_end
from kvorum.cli.output import note, print_json, usage_error, write_bytes
from kvorum.cli.table_keys import must_leave_tables_whole
from kvorum.cli.target import Target
from kvorum.cli.text import Encoding, for_json
from kvorum.core.exit_codes import ExitCode
from kvorum_client import KvorumClient, KvorumError, Transaction
from kvorum_client._api.notation import jsonable
from kvorum_client.database import AsyncDatabase, Change
from kvorum_client.database.values.codecs import codec_named
from kvorum_client.database.values.swap import Swap
from kvorum_client.subspace import Key, Subspace
from kvorum_idl.text import decode_text


@contextmanager
def _refusals() -> Iterator[None]:
    try:
        yield
    except (TypeError, ValueError) as problem:  # such a key or value is none of a program
        raise KvorumError(str(problem)) from problem


def _explained(key: bytes, value: bytes) -> str | None:
    """The record and the values of an entry in a table's index, on one line. None for any other key."""
    if not value.startswith(b'"'):  # spares most commands the import
        return None
    from kvorum_client.tables._legible import entry_of

    return str(entry) if (entry := entry_of(key, value)) else None


class ProgramKeys(Keys):
    """Keys are tuples below the path of the URL. Values are decoded one by one, so that a bad one ends no list."""

    WHAT_TO_DELETE = "with --url, give KEY or --prefix START or --text-prefix TEXT"
    NO_SUCH_KEY = "no such key"
    NO_KEY_HAD_PREFIX = (
        "no key had this prefix; check the URL's path. --prefix cart finds ('cart', 1), and --text-prefix user: finds "
        "'user:1'"
    )

    def __init__(self, target: Target) -> None:
        super().__init__(target)
        assert target.address is not None
        self._address, self._values = target.address, target.address.values
        self._space = Subspace(target.address.path)
        try:
            self._codec = codec_named(self._values)
        except (ValueError, ImportError) as problem:
            usage_error(str(problem))
        self._as_json = self._values in ("json", "cbor")
        """Whether values are typed and shown as JSON."""
        self._ends_line = self._as_json or (self._values == "str" and sys.stdout.isatty())
        """Other values have no quotes, so a line break after them would become part of a copy."""
        self._explains = sys.stdout.isatty() and not target.json
        """Whether index entries get a comment. Programs get them as they are stored."""

    @asynccontextmanager
    async def database(self, consistency: str | None = None, *, lasts: bool = False) -> AsyncIterator[AsyncDatabase]:
        """The database. A command that ``lasts`` must not serve a directory to programs meanwhile."""
        own = self._address.own and not lasts
        with _refusals():
            async with self.target.database(consistency=consistency or self._address.consistency, own=own) as db:
                yield db

    @asynccontextmanager
    async def open(self, consistency: str | None = None, *, lasts: bool = False) -> AsyncIterator[KvorumClient]:
        async with self.database(consistency, lasts=lasts) as db:
            yield db.client

    def read(self, text: str) -> Key:
        try:
            return read_key(text)
        except ValueError as problem:
            usage_error(str(problem))

    def read_value(self, text: str) -> Any:
        is_piped = text == STDIN
        data = read_stdin() if is_piped else os.fsencode(text)
        if self._values == "bytes":
            return data
        try:
            # Without a byte order mark, only JSON is known not to hold zeros of its own.
            marked = data.startswith((codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
            is_file = marked or (self._as_json and data.lstrip(b"\0").startswith((b"{", b"[")))
            text = decode_text(data) if is_file else data.decode()
            if not self._as_json:
                return text
            return read_json(without_line_end(text) if is_piped else text)
        except UnicodeDecodeError as problem:
            usage_error(
                f"the value is not UTF-8, at byte {problem.start}: save it as that, or add values=bytes to the URL"
            )
        except ValueError as problem:
            usage_error(str(problem))

    @_refusals()
    def bounds(self, begin: str, end: str | None, prefix: str | None, *, is_text: bool = False) -> tuple[bytes, bytes]:
        if begin or end is not None:
            usage_error("with --url, a range is all keys that begin with another: --prefix START")
        if not prefix:
            return self._space.range()
        start = self.read(prefix)
        return self._space.range(prefix=start) if is_text else self._space.range(start)

    def pack(self, key: Key) -> bytes:
        return self._space.pack(key)

    def unpack(self, packed: bytes) -> Key:
        return self._space.unpack(packed)

    def encode(self, value: Any) -> bytes:
        return self._codec.encode(value)

    def decode(self, key: Key, stored: bytes) -> dict[str, Any]:
        """``value``; or ``error``, which is told on stderr too, and makes the command end with exit code 1."""
        if self._explains and (comment := _explained(self.pack(key), stored)):
            return {"value": stored, "text": stored + f"  # {comment}".encode()}
        try:
            value = self._codec.decode(stored)
        except ValueError as problem:
            self.cannot_show(f"key {show_key(key)}: {problem}")
            return {"error": str(problem)}
        return {"value": value}

    def of_job(self, job_id: str, stored: bytes) -> Any:
        """A value for JSON and for tables; its bytes if it cannot be decoded."""
        fields = self.decode(job_id, stored)
        return (jsonable(fields) if self._values == "cbor" else fields).get("value", stored)

    def line(self, key: Key, fields: dict[str, Any]) -> bytes:
        """A key, and its value if there is one to show."""
        return show_key(key).encode() + (b"\t" + self._shown_value(fields) if "value" in fields else b"")

    def _shown_value(self, fields: dict[str, Any]) -> bytes:
        return fields.get("text") or self._text(fields["value"])

    def _text(self, value: Any) -> bytes:
        if not self._as_json:
            return value if isinstance(value, bytes) else str(value).encode()
        may_be_no_json = self._values == "cbor" or isinstance(value, float)  # other programs write NaN as JSON
        return (show_python(value) if may_be_no_json and jsonable(value) != value else show_json(value)).encode()

    def document(self, key: Key, **value: Any) -> dict[str, Any]:
        """A key and its value for JSON; bytes as the other commands write them."""
        if self._values == "cbor":
            value = jsonable(value)
        elif isinstance(value.get("value"), bytes):
            value = for_json(Encoding.TEXT, **value)
        return {"key": show_key(key)} | value

    async def swap(self, client: KvorumClient, key: Key, expected: Any, value: Any, **ends: Any) -> bool:
        self.encode(value)  # refuses null, which a swap takes for a delete
        return await Swap(self._space, self._codec, key, expected, value, ends).alone(client)

    def print_value(self, key: Key, stored: bytes | None, **ends: float | None) -> None:
        fields = {"value": None} if stored is None else self.decode(key, stored)
        if "error" in fields:
            return
        value = fields["value"]
        if value is None:  # a stored null too
            self.ending = ExitCode.NO_KEY
        if self.target.json:
            print_json(self.document(key, value=value) | {"found": value is not None} | ends)
        elif value is not None:
            write_bytes(self._shown_value(fields) + (b"\n" if self._ends_line else b""))
        else:
            note(self.NO_SUCH_KEY)

    async def clear(self, prefix: str | None, span: tuple[str, str] | None, *, is_text: bool = False) -> None:
        if prefix is None:
            usage_error(self.WHAT_TO_DELETE)
        bounds = self.bounds("", None, prefix, is_text=is_text)

        async def cleared(transaction: Transaction) -> Transaction:
            transaction.clear_range(*bounds)
            return transaction

        async with self.open() as client:
            await must_leave_tables_whole(client, bounds, None)
            transaction = await client.run(cleared)
            self.acknowledge(self.read(prefix))
            await self.say_if_empty(client, bounds, transaction, self.NO_KEY_HAD_PREFIX)

    async def changes(self, prefix: str, from_version: int | None) -> AsyncGenerator[bytes]:
        start = self.read(prefix) if prefix else ()
        self.target.must_exist()
        async with self.database(lasts=True) as db, db.watch(start, from_version=from_version) as changes:
            async for change in changes:
                yield self._change(change, changes.version)

    def _change(self, change: Change, version: int | None) -> bytes:
        kind = "delete" if change.value is None else "set"
        value = self.decode(change.key, change.value) if kind == "set" else {}
        if self.target.json:
            line = {"version": version, "type": kind} | self.document(change.key, **value)
            line |= {"expired": True} if change.expired else {}
            return json.dumps(line, ensure_ascii=False).encode("utf-8", "backslashreplace")
        return kind.encode() + b"\t" + self.line(change.key, value)
