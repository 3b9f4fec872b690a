"""The notation of the key commands without a URL, in which keys and values are kept byte for byte."""

# ruff: noqa: ARG002 - the notations share the methods that `Keys` describes

from __future__ import annotations

import json
import sys
from collections.abc import AsyncGenerator
from contextlib import AbstractAsyncContextManager, suppress
from typing import Any, Final

from kvorum.admin.table_guard import Span
from kvorum.cli.output import note, print_json, usage_error, write_bytes
from kvorum.cli.table_keys import must_leave_tables_whole
from kvorum.cli.target import Target
from kvorum.cli.text import Encoding, decode, encode, for_json, for_terminal, from_argument
from kvorum.core.exit_codes import ExitCode
from kvorum.core.limits import KEY_BYTES_CEILING
from kvorum_client import KvorumClient, KvorumError, Transaction, WatchEvent
from kvorum_client._api.inspection import Inspector
from kvorum_client._base.arguments import end_of_prefix
from kvorum_idl.text import decode_text

STDIN: Final = "-"
BEHIND_ALL_KEYS: Final = b"\xff" * (KEY_BYTES_CEILING + 1)

STDIN_BYTES_MAX: Final = 64 * 1024 * 1024
"""Larger than any allowed value, even in hexadecimal. Stops reading an endless stream."""


def read_stdin() -> bytes:
    """What stdin holds; ends the command if no value can be that long."""
    if sys.stdin is None:
        usage_error("stdin is closed: give the value as an argument, or < FILE")
    data = sys.stdin.buffer.read(STDIN_BYTES_MAX + 1)
    if len(data) > STDIN_BYTES_MAX:
        usage_error(f"stdin holds more than {STDIN_BYTES_MAX >> 20} MiB, which no value may have")
    return data


class Keys:
    """How a command reads, stores and shows keys and values. The other notations override what they do otherwise."""

    WHAT_TO_DELETE = "give one of KEY, --prefix PREFIX and --range BEGIN END"
    NO_SUCH_KEY = "no such key; keys of Python programs need --url"
    NO_KEY_HAD_PREFIX = "no key had this prefix; keys of Python programs need --url"

    def __init__(self, target: Target, family: str | None = None, encoding: Encoding = Encoding.TEXT) -> None:
        self.target = target
        self.family = family
        self.ending = ExitCode.DONE
        self._encoding = encoding
        self._escapes = encoding is Encoding.TEXT and sys.stdout.isatty()

    def open(self, consistency: str | None = None, *, lasts: bool = False) -> AbstractAsyncContextManager[KvorumClient]:
        """A client; ``lasts`` says that the command may run for long, as behind a pager."""
        return self.target.client(consistency=consistency)

    def read(self, text: str) -> Any:
        """The key that an argument names."""
        try:
            return from_argument(text, self._encoding)
        except ValueError as problem:
            usage_error(str(problem))

    def read_value(self, text: str) -> Any:
        """The value that an argument names; ``-`` is what stdin holds."""
        if text != STDIN:
            return self.read(text)
        try:
            data = read_stdin()
            return data if self._encoding is Encoding.TEXT else decode(decode_text(data).encode(), self._encoding)
        except ValueError as problem:
            usage_error(f"stdin: {problem}")

    def bounds(
        self, begin: str, end: str | None, prefix: str | None, *, is_text: bool = False
    ) -> tuple[bytes, bytes | None]:
        """First key of a range, and the first one after it. A prefix of bytes is always text."""
        if prefix is None:
            return self.read(begin), None if end is None else self.read(end)
        if begin or end is not None:
            usage_error("--prefix says where the range begins and ends: leave BEGIN and END out")
        first = self.read(prefix)
        return first, end_of_prefix(first) or BEHIND_ALL_KEYS

    def pack(self, key: Any) -> bytes:
        """A key as it is stored."""
        return bytes(key)

    def unpack(self, packed: bytes) -> Any:
        """Inverse of `pack`; raises ValueError if this notation has no such key."""
        return packed

    def encode(self, value: Any) -> bytes:
        """A value as it is stored."""
        return bytes(value)

    def decode(self, key: Any, stored: bytes) -> dict[str, Any]:
        """The fields that show a stored value."""
        return {"value": stored}

    def cannot_show(self, message: str) -> None:
        """Say so and go on; the command will end with exit code 1."""
        note(message)
        self.ending = ExitCode.FAILED

    def _shown(self, data: bytes, *, one_line: bool = True) -> bytes:
        if self._escapes:
            return for_terminal(data, one_line=one_line).encode()
        return encode(data, self._encoding)

    def line(self, key: Any, fields: dict[str, Any]) -> bytes:
        """A key and the fields of its value as text."""
        return b"\t".join(map(self._shown, (key, *fields.values())))

    def document(self, key: Any, **fields: Any) -> dict[str, Any]:
        """The same for JSON."""
        return self._object(key=key, **fields)

    def _object(self, **fields: bytes | None) -> dict[str, str | None]:
        return for_json(self._encoding, **fields)

    async def swap(self, client: KvorumClient, key: Any, expected: Any, value: Any, **ends: Any) -> bool:
        """Write a key if it has the expected value, where None is a missing key; returns whether that was done."""
        return await client.compare_and_set(self.pack(key), expected, self.encode(value), family=self.family, **ends)

    def print_value(self, key: Any, stored: bytes | None, **ends: float | None) -> None:
        """Print a value exactly; a terminal gets a line break after it. ``ends`` are further fields for JSON."""
        if self.target.json:
            print_json(self.document(key, value=stored) | {"found": stored is not None} | ends)
        elif stored is not None:
            shown = self._shown(stored, one_line=False)
            exact = self._encoding is Encoding.TEXT and not self._escapes
            write_bytes(shown if exact or shown.endswith(b"\n") else shown + b"\n")
        else:
            note(self.NO_SUCH_KEY)

    def acknowledge(self, key: Any) -> None:
        """Say that a key was written or deleted."""
        self.target.print("OK", self.document(key) | {"ok": True})

    async def clear(self, prefix: str | None, span: tuple[str, str] | None, *, is_text: bool = False) -> None:
        """Delete a range, and say so."""
        first, behind = span or ("", None)
        begin, end = self.bounds(first, behind, prefix)
        if end is not None and begin >= end:
            usage_error("BEGIN must come before END, or nothing lies between them")
        end = None if end == BEHIND_ALL_KEYS else end
        async with self.open() as client:
            await must_leave_tables_whole(client, (begin, end or BEHIND_ALL_KEYS), self.family)
            async with client.transaction() as transaction:
                transaction.clear_range(begin, end, family=self.family)
            if prefix is not None and end is not None:
                await self.say_if_empty(client, (begin, end), transaction, self.NO_KEY_HAD_PREFIX)
        if self.target.json:
            print_json(self._object(begin=begin, end=end) | {"ok": True})
        else:
            extent = b"on" if end is None else b"up to " + self._shown(end)
            write_bytes(b"OK: deleted every key from " + self._shown(begin) + b" " + extent + b"\n")

    async def say_if_empty(self, client: KvorumClient, span: Span, deleted: Transaction, text: str) -> None:
        """Say if a delete has found nothing. Errors are ignored: the delete is done, and needs no right to read."""
        version = deleted.committed_version
        with suppress(KvorumError):
            if version is None or not any(await Inspector(client, self.family).keys(*span, version - 1, 1)):
                note(text)

    async def changes(self, prefix: str, from_version: int | None) -> AsyncGenerator[bytes]:
        """A line for each change."""
        start = self.read(prefix)
        if from_version is not None and from_version < 0:
            usage_error("--from-version must not be negative")
        async with self.open() as client:
            async for event in client.watch(start, family=self.family, from_version=from_version):
                yield self._event(event)

    def _event(self, event: WatchEvent) -> bytes:
        fields = {"value": event.value or b""} if event.type == "set" else {}
        fields |= {} if event.end is None else {"end": event.end}
        if not self.target.json:
            return event.type.encode() + b"\t" + self.line(event.key, fields)
        shown = {"version": event.version, "type": event.type, "family": event.family}
        line = shown | self.document(event.key, **fields) | ({"expired": True} if event.expired else {})
        return json.dumps(line, ensure_ascii=False).encode()
