"""``kvorum get``, ``set``, ``delete``, ``range`` and ``watch``; keys and values are kept byte for byte."""

from __future__ import annotations

import asyncio
import json
import sys
from typing import TYPE_CHECKING, Final

from kvorum.cli.encryption import tls
from kvorum.cli.escapes import escape, unescape
from kvorum.cli.output import (
    OutputFormat,
    note,
    print_json,
    read_endpoints,
    run_async,
    say_waiting,
    usage_error,
    write_bytes,
)
from kvorum.cli.text import Encoding, decode, encode, for_json, for_terminal, from_argument
from kvorum.config.text import decode_text
from kvorum.core.exit_codes import ExitCode
from kvorum.core.limits import KEY_BYTES_CEILING
from kvorum_client import KvorumClient
from kvorum_client.watch import end_of_prefix

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from typing import NoReturn

    from kvorum_client import WatchEvent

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


class KeyCommand:
    """One command about keys: its options, and how it prints."""

    _INDENT: int | None = None
    """Of the pairs of a range in JSON; None: each is one line."""

    def __init__(
        self,
        endpoints: str,
        *,
        as_hex: bool,
        as_base64: bool,
        timeout_s: float,
        output: OutputFormat,
        family: str | None = None,
    ) -> None:
        if as_hex and as_base64:
            usage_error("--hex and --base64 exclude each other")
        self._endpoints = read_endpoints(endpoints)
        self._encoding = Encoding.HEX if as_hex else Encoding.BASE64 if as_base64 else Encoding.TEXT
        self._timeout_s = timeout_s
        self._json = output is OutputFormat.JSON
        self._family = family
        self._escapes = self._encoding is Encoding.TEXT and sys.stdout.isatty()

    def _read(self, text: str) -> bytes:
        try:
            return from_argument(text, self._encoding)
        except ValueError as problem:
            usage_error(str(problem))

    def _read_value(self, text: str) -> bytes:
        if text != STDIN:
            return self._read(text)
        try:
            data = read_stdin()
            return data if self._encoding is Encoding.TEXT else decode(decode_text(data).encode(), self._encoding)
        except ValueError as problem:
            usage_error(f"stdin: {problem}")

    def _shown(self, data: bytes, *, one_line: bool = True) -> bytes:
        if self._escapes:
            return for_terminal(data, one_line=one_line).encode()
        return encode(data, self._encoding)

    def _object(self, **fields: bytes | None) -> dict[str, str | None]:
        return for_json(self._encoding, **fields)

    def _run(self, work: Callable[[KvorumClient], Awaitable[int]], consistency: str | None = None) -> NoReturn:
        async def connected() -> int:
            async with KvorumClient(
                self._endpoints, timeout_s=self._timeout_s, consistency=consistency, on_wait=say_waiting, tls=tls()
            ) as client:
                return await work(client)

        run_async(connected())

    def get(self, key_text: str, consistency: str | None) -> NoReturn:
        """Print a value exactly; a terminal gets a line break after it."""
        key = self._read(key_text)

        async def work(client: KvorumClient) -> int:
            value = await client.get(key, family=self._family)
            self._print_value(key, value)
            return ExitCode.NO_KEY if value is None else ExitCode.DONE

        self._run(work, consistency)

    def _print_value(self, key: bytes, value: bytes | None) -> None:
        if self._json:
            print_json(self._object(key=key, value=value) | {"found": value is not None})
        elif value is not None:
            shown = self._shown(value, one_line=False)
            exact = self._encoding is Encoding.TEXT and not self._escapes
            write_bytes(shown if exact or shown.endswith(b"\n") else shown + b"\n")
        else:
            note("no such key; keys of Python programs need --url")

    def set(self, key_text: str, value_text: str, *, lease: int | None, ttl_s: float | None) -> NoReturn:
        """Write a key; the value ``-`` is what stdin holds."""
        key, value = self._read(key_text), self._read_value(value_text)

        async def work(client: KvorumClient) -> int:
            await client.set(key, value, family=self._family, lease=lease, ttl_s=ttl_s)
            return self._acknowledged(key)

        self._run(work)

    def delete(self, key_text: str | None, prefix: str | None, span: tuple[str, str] | None) -> NoReturn:
        """Delete a key, or a range."""
        if [key_text, prefix, span].count(None) != 2:
            usage_error("give one of KEY, --prefix PREFIX and --range BEGIN END")
        if prefix == "":
            usage_error("an empty --prefix would delete every key; give --range with both ends if you mean that")
        if key_text is None:
            begin, end = span or ("", None)
            self._delete_range(*self._bounds(begin, end, prefix))
        key = self._read(key_text)

        async def work(client: KvorumClient) -> int:
            await client.delete(key, family=self._family)
            return self._acknowledged(key)

        self._run(work)

    def _delete_range(self, begin: bytes, end: bytes | None) -> NoReturn:
        if end is not None and begin >= end:
            usage_error("BEGIN must come before END, or nothing lies between them")
        end = None if end == BEHIND_ALL_KEYS else end

        async def work(client: KvorumClient) -> int:
            async with client.transaction() as transaction:
                transaction.clear_range(begin, end, family=self._family)
            if self._json:
                print_json(self._object(begin=begin, end=end) | {"ok": True})
            else:
                behind = b"on" if end is None else b"up to " + self._shown(end)
                write_bytes(b"OK: deleted every key from " + self._shown(begin) + b" " + behind + b"\n")
            return ExitCode.DONE

        self._run(work)

    def _acknowledged(self, key: bytes) -> int:
        if self._json:
            print_json(self._object(key=key) | {"ok": True})
        else:
            print("OK")
        return ExitCode.DONE

    def _bounds(self, begin: str, end: str | None, prefix: str | None) -> tuple[bytes, bytes | None]:
        """First key of a range, and the first one after it."""
        if prefix is None:
            return self._read(begin), None if end is None else self._read(end)
        if begin or end is not None:
            usage_error("--prefix says where the range begins and ends: leave BEGIN and END out")
        first = self._read(prefix)
        return first, end_of_prefix(first) or BEHIND_ALL_KEYS

    def range(
        self,
        begin_text: str,
        end_text: str | None,
        prefix: str | None,
        *,
        limit: int,
        reverse: bool,
        keys_only: bool,
        consistency: str | None,
    ) -> NoReturn:
        """Print pairs as they come, one a line, key and value separated by a tab; or one JSON object a line."""
        begin, end = self._bounds(begin_text, end_text, prefix)

        async def work(client: KvorumClient) -> int:
            before = "[\n  "
            async for key, value in client.scan(begin, end, limit=limit or None, reverse=reverse, family=self._family):
                if self._json:
                    fields = {"key": key} if keys_only else {"key": key, "value": value}
                    pair = json.dumps(self._object(**fields), ensure_ascii=False, indent=self._INDENT).replace(
                        "\n", "\n  "
                    )
                    write_bytes((before + pair).encode())
                    before = ",\n  "
                else:
                    write_bytes(self._shown(key) + (b"\n" if keys_only else b"\t" + self._shown(value) + b"\n"))
            if self._json:
                write_bytes(b"[]\n" if before.startswith("[") else b"\n]\n")
            return ExitCode.DONE

        self._run(work, consistency)

    def watch(self, prefix_text: str, from_version: int | None) -> NoReturn:
        """Print changes as they come, each at once, until the caller has seen enough."""
        prefix = self._read(prefix_text)
        if from_version is not None and from_version < 0:
            usage_error("--from-version must not be negative")

        async def work(client: KvorumClient) -> int:
            try:
                async for event in client.watch(prefix, family=self._family, from_version=from_version):
                    write_bytes((self._event_json(event) if self._json else self._event_line(event)) + b"\n")
                    sys.stdout.flush()
            except asyncio.CancelledError:
                # Ctrl-C is how this command ends, and no reason for a message.
                return ExitCode.INTERRUPTED
            return ExitCode.DONE

        self._run(work)

    def _event_line(self, event: WatchEvent) -> bytes:
        operand = event.value if event.type == "set" else event.end
        parts = [event.type.encode(), self._shown(event.key)]
        if operand is not None:
            parts.append(self._shown(operand))
        return b"\t".join(parts)

    def _event_json(self, event: WatchEvent) -> bytes:
        fields = {"key": event.key}
        if event.type == "set":
            fields["value"] = event.value or b""
        if event.end is not None:
            fields["end"] = event.end
        shown = {"version": event.version, "type": event.type, "family": event.family}
        line = shown | self._object(**fields) | ({"expired": True} if event.expired else {})
        return json.dumps(line, ensure_ascii=False).encode()


class FirstReleaseKeyCommand(KeyCommand):
    """The same as release 0.1 did it: escapes in arguments and in all output, and ``-`` is a value like any other."""

    _INDENT = 2

    def _read(self, text: str) -> bytes:
        data = super()._read(text)
        try:
            return unescape(data) if self._encoding is Encoding.TEXT else data
        except ValueError as problem:
            usage_error(str(problem))

    def _read_value(self, text: str) -> bytes:
        return self._read(text)

    def _shown(self, data: bytes, *, one_line: bool = True) -> bytes:  # noqa: ARG002 - it always is one line
        return escape(data) if self._encoding is Encoding.TEXT else encode(data, self._encoding)

    def _object(self, **fields: bytes | None) -> dict[str, str | None]:
        return {name: None if data is None else self._shown(data).decode() for name, data in fields.items()}

    def _print_value(self, key: bytes, value: bytes | None) -> None:
        if self._json:
            print_json(self._object(key=key) | {"found": value is not None} | self._object(value=value))
        elif value is not None:
            write_bytes(self._shown(value) + b"\n")
