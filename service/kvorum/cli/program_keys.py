"""``kvorum get --url URL`` and its like: the keys and values that programs read and write with ``kvorum.connect``."""

from __future__ import annotations

import asyncio
import codecs
import json
import math
import os
import sys
import warnings
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from kvorum.cli.encryption import tls
from kvorum.cli.keys import STDIN, read_stdin
from kvorum.cli.notation import read_json, read_key, show_json, show_key
from kvorum.cli.output import OutputFormat, fail, note, print_json, run_async, say_waiting, usage_error, write_bytes
from kvorum.cli.text import Encoding, for_json
from kvorum.config.text import decode_text
from kvorum.core.exit_codes import ExitCode
from kvorum_client import KvorumError
from kvorum_client.database.aio import open_database
from kvorum_client.database.codecs import codec_named
from kvorum_client.database.url import parse

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from typing import NoReturn

    from kvorum_client.database import AsyncDatabase, Change
    from kvorum_client.subspace import Key


class ProgramKeyCommand:
    """One command about the keys of programs, on whatever database they would open with this URL."""

    def __init__(self, url: str, *, timeout_s: float, output: OutputFormat) -> None:
        try:
            with warnings.catch_warnings(action="ignore"):  # `url_option` has shown them
                address = parse(url)
            self._values, self._codec = address.values, codec_named(address.values)
            # Values are decoded here, one by one, so that a bad one does not end a range or a watch.
            self._address = replace(address, timeout_s=timeout_s, tls=tls(), values="bytes")
        except (ValueError, ImportError) as problem:
            usage_error(str(problem))
        self._as_json = self._values in ("json", "cbor")
        """Whether values are typed and shown as JSON."""
        self._json = output is OutputFormat.JSON
        self._ending = ExitCode.DONE

    def _run(
        self, work: Callable[[AsyncDatabase], Awaitable[int]], consistency: str | None = None, *, lasts: bool = False
    ) -> NoReturn:
        """Do the work; one that ``lasts``, as behind a pager, must not serve a directory to programs meanwhile."""
        own = self._address.own and not lasts
        address = replace(self._address, consistency=consistency or self._address.consistency, own=own)

        async def connected() -> int:
            try:
                async with open_database(address, on_wait=say_waiting) as db:
                    return await work(db)
            except (TypeError, ValueError) as problem:  # such a key or value is none of a program
                raise KvorumError(str(problem)) from problem

        run_async(connected())

    def _must_exist(self) -> None:
        """End a command that only reads, where a program would make a new database."""
        directory = self._address.directory
        if directory is not None and not (Path(directory) / "node_0").is_dir():
            fail(f"there is no database in {directory}")

    # --- how keys and values are written --------------------------------------------------------------------------

    def _read(self, text: str) -> Key:
        try:
            return read_key(text)
        except ValueError as problem:
            usage_error(str(problem))

    def _read_value(self, text: str) -> Any:
        data = read_stdin() if text == STDIN else os.fsencode(text)
        if self._values == "bytes":
            return data
        try:
            # Without a byte order mark, only JSON is known not to hold zeros of its own.
            marked = data.startswith((codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
            is_file = marked or (self._as_json and data.lstrip(b"\0").startswith((b"{", b"[")))
            text = decode_text(data) if is_file else data.decode()
            return read_json(text) if self._as_json else text
        except UnicodeDecodeError as problem:
            usage_error(
                f"the value is not UTF-8, at byte {problem.start}: save it as that, or add values=bytes to the URL"
            )
        except ValueError as problem:
            usage_error(str(problem))

    def _decoded(self, key: Key, stored: bytes) -> dict[str, Any]:
        """``value``; or ``error``, which is told on stderr too, and makes the command end with exit code 1."""
        try:
            value = self._codec.decode(stored)
        except ValueError as problem:
            self._cannot(f"key {show_key(key)}: {problem}")
            return {"error": str(problem)}
        return {"value": _for_json(value) if self._values == "cbor" else value}

    def _cannot(self, message: str) -> None:
        note(message)
        self._ending = ExitCode.FAILED

    def _line(self, key: Key, fields: dict[str, Any]) -> bytes:
        """A key, and its value if there is one to show."""
        return show_key(key).encode() + (b"\t" + self._shown(fields["value"]) if "value" in fields else b"")

    def _shown(self, value: Any) -> bytes:
        if isinstance(value, bytes):
            return value
        return (show_json(value) if self._as_json else str(value)).encode()

    def _object(self, key: Key, **value: Any) -> dict[str, Any]:
        """A key and its value for JSON; bytes as the other commands write them."""
        if isinstance(value.get("value"), bytes):
            value = for_json(Encoding.TEXT, **value)
        return {"key": show_key(key)} | value

    # --- the commands ---------------------------------------------------------------------------------------------

    def get(self, key_text: str, consistency: str | None) -> NoReturn:
        """Print a value."""
        key = self._read(key_text)
        self._must_exist()

        async def work(db: AsyncDatabase) -> int:
            stored = await db.get(key)
            fields = {"value": None} if stored is None else self._decoded(key, stored)
            if "error" in fields:
                return ExitCode.FAILED
            value = fields["value"]
            if self._json:
                print_json(self._object(key, value=value) | {"found": value is not None})
            elif value is not None:
                write_bytes(self._shown(value) + (b"" if isinstance(value, bytes) else b"\n"))
            else:
                note("no such key")
            return ExitCode.NO_KEY if value is None else ExitCode.DONE

        self._run(work, consistency)

    def set(self, key_text: str, value_text: str, *, lease: int | None, ttl_s: float | None) -> NoReturn:
        """Write a key; the value ``-`` is what stdin holds."""
        key, value = self._read(key_text), self._read_value(value_text)

        async def work(db: AsyncDatabase) -> int:
            await db.client.set(db.space.pack(key), self._codec.encode(value), lease=lease, ttl_s=ttl_s)
            return self._acknowledged(key)

        self._run(work)

    def delete(self, key_text: str | None, prefix: str | None, span: tuple[str, str] | None) -> NoReturn:
        """Delete a key, or all keys that begin with one."""
        text = key_text if prefix is None else prefix
        if text is None or span is not None or None not in (key_text, prefix):
            usage_error("with --url, give KEY or --prefix START")
        if prefix == "":
            usage_error("an empty --prefix would delete every key; give --prefix '()' if you mean that")
        key = self._read(text)

        async def work(db: AsyncDatabase) -> int:
            await (db.delete(key) if prefix is None else db.clear(key))
            return self._acknowledged(key)

        self._run(work)

    def _acknowledged(self, key: Key) -> int:
        if self._json:
            print_json(self._object(key) | {"ok": True})
        else:
            print("OK")
        return ExitCode.DONE

    def range(
        self,
        begin: str,
        end: str | None,
        prefix: str | None,
        *,
        limit: int,
        reverse: bool,
        keys_only: bool,
        consistency: str | None,
    ) -> NoReturn:
        """Print pairs as they come, one a line, key and value separated by a tab; or one JSON object a line."""
        if begin or end is not None:
            usage_error("with --url, a range is all keys that begin with another: --prefix START")
        start = self._read(prefix) if prefix else ()
        self._must_exist()

        async def work(db: AsyncDatabase) -> int:
            before = "[\n  "
            async for packed, stored in db.client.scan(*db.space.range(start), limit=limit or None, reverse=reverse):
                try:
                    key = db.space.unpack(packed)
                except ValueError:
                    self._cannot(f"key {packed!r} is none of a program: kvorum range shows it without --url")
                    continue
                fields = {} if keys_only else self._decoded(key, stored)
                if self._json:
                    pair = json.dumps(self._object(key, **fields), ensure_ascii=False)
                    write_bytes((before + pair).encode("utf-8", "backslashreplace"))
                    before = ",\n  "
                else:
                    write_bytes(self._line(key, fields) + b"\n")
            if self._json:
                write_bytes(b"[]\n" if before.startswith("[") else b"\n]\n")
            return self._ending

        self._run(work, consistency, lasts=True)

    def watch(self, prefix_text: str, from_version: int | None) -> NoReturn:
        """Print changes as they come, each at once, until the caller has seen enough."""
        start = self._read(prefix_text) if prefix_text else ()
        self._must_exist()

        async def work(db: AsyncDatabase) -> int:
            try:
                async with db.watch(start, from_version=from_version) as changes:
                    async for change in changes:
                        write_bytes(self._change(change, changes.version) + b"\n")
                        sys.stdout.flush()
            except asyncio.CancelledError:
                return ExitCode.INTERRUPTED  # Ctrl-C is how this command ends, and no reason for a message
            return ExitCode.DONE

        self._run(work, lasts=True)

    def _change(self, change: Change, version: int | None) -> bytes:
        kind = "clear" if change.cleared else "delete" if change.value is None else "set"
        value = self._decoded(change.key, change.value) if kind == "set" else {}
        if self._json:
            line = {"version": version, "type": kind} | self._object(change.key, **value)
            line |= {"expired": True} if change.expired else {}
            return json.dumps(line, ensure_ascii=False).encode("utf-8", "backslashreplace")
        return kind.encode() + b"\t" + self._line(change.key, value)


def _for_json(value: Any) -> Any:
    """A value of CBOR, in which what JSON does not have is a string, as Python writes it."""
    if isinstance(value, dict):
        return {key if isinstance(key, str) else repr(key): _for_json(each) for key, each in value.items()}
    if isinstance(value, list):
        return [*map(_for_json, value)]
    is_json = isinstance(value, str | int | None) or (isinstance(value, float) and math.isfinite(value))
    return value if is_json else repr(value)
