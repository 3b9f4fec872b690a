"""``kvorum get``, ``set``, ``delete``, ``range`` and ``watch``, each for all notations of keys and values."""

from __future__ import annotations

import asyncio
import json
import sys
from contextlib import aclosing
from typing import Annotated, Any, Final

import typer

from kvorum.cli.byte_keys import FirstReleaseKeys, Keys
from kvorum.cli.declare import Shared, command, option
from kvorum.cli.output import run_async, usage_error, write_bytes
from kvorum.cli.target import ENDPOINTS, OUTPUT, TIMEOUT, Target, url_option
from kvorum.cli.text import Encoding
from kvorum.config.compat import like_first_release
from kvorum.core.exit_codes import ExitCode

Key = Annotated[str, typer.Argument(help="The key. Write -- before one that begins with -.")]
Consistency = Annotated[
    str | None,
    typer.Option(
        "--consistency",
        help="Consistency: read_index (linearizable), leader or local; default: as the node is configured.",
    ),
]


def _notation(context: typer.Context, family: str | None, hexadecimal: bool, base64: bool, **options: Any) -> Keys:
    """Bytes, or what programs write if there is a URL."""
    target = Target.of(context, **options)
    if target.address is None:
        if hexadecimal and base64:
            usage_error("--hex and --base64 exclude each other")
        encoding = Encoding.HEX if hexadecimal else Encoding.BASE64 if base64 else Encoding.TEXT
        return (FirstReleaseKeys if like_first_release() else Keys)(target, family, encoding)
    if hexadecimal or base64 or family is not None:
        usage_error("--hex, --base64 and --family are for keys in bytes: leave them out with --url")
    from kvorum.cli.program_keys import ProgramKeys

    return ProgramKeys(target)


_URL: Final = url_option(
    "The keys and values of programs that call kvorum.connect(URL), instead of bytes. A key is a string, or "
    "a tuple as in Python: \"('user', 42)\". A value is JSON, or else a string."
)
_IN_BYTES: Final = (
    option("family", str | None, None, "--family", "-f", help="Column family; the default one if absent."),
    option("hexadecimal", bool, False, "--hex", help="Keys and values are hexadecimal: arguments, stdin and output."),
    option("base64", bool, False, "--base64", help="Keys and values are base64: arguments, stdin and output."),
)
_KEYS: Final = Shared(_notation, (_URL, ENDPOINTS, *_IN_BYTES, TIMEOUT, OUTPUT))


@command("get", _KEYS)
async def get(keys: Keys, key: Key, consistency: Consistency = None) -> int:
    """
    Print the value of a key, byte for byte; exit code 3 if there is no such key.

    A terminal gets escapes for bytes that are not printable.

    With -o json, "encoding" says how key and value are encoded: utf-8, or base64 if one of them is not UTF-8.
    """
    wanted = keys.read(key)
    keys.target.must_exist()
    async with keys.open(consistency) as client:
        stored = await client.get(keys.pack(wanted), family=keys.family)
        keys.print_value(wanted, stored)
    return ExitCode.NO_KEY if stored is None else keys.ending


@command("set", _KEYS)
def set_key(
    keys: Keys,
    key: Key,
    value: Annotated[
        str,
        typer.Argument(
            help="The value, taken as it is; - for what stdin holds. Write -- before one like -5: kvorum set n -- -5"
        ),
    ],
    ttl: Annotated[
        float | None, typer.Option("--ttl", help="Delete it after so many seconds, unless somebody writes it before.")
    ] = None,
    lease_id: Annotated[int | None, typer.Option("--lease", help="Delete it when this lease ends, likewise.")] = None,
) -> None:
    """Write a key. Exit code 0 means that it is on the disks of a majority."""
    wanted, given = keys.read(key), keys.read_value(value)  # before the event loop, which would hold back Ctrl-C

    async def write() -> None:
        async with keys.open() as client:
            await client.set(keys.pack(wanted), keys.encode(given), family=keys.family, lease=lease_id, ttl_s=ttl)
            keys.acknowledge(wanted)

    run_async(write())


@command("delete", _KEYS)
async def delete(
    keys: Keys,
    key: Annotated[
        str | None, typer.Argument(help="The key, unless a range is given. Write -- before one that begins with -.")
    ] = None,
    prefix: Annotated[str | None, typer.Option("--prefix", help="Delete all keys that begin like this.")] = None,
    span: Annotated[
        tuple[str, str] | None,
        typer.Option("--range", metavar="BEGIN END", help="Delete all keys from BEGIN up to but without END."),
    ] = None,
) -> None:
    """Delete a key, or all keys of a range at one moment, however many they are; a missing key is no error."""
    if [key, prefix, span].count(None) != 2:
        usage_error(keys.WHAT_TO_DELETE)
    if prefix == "":
        usage_error(f"an empty --prefix would delete every key; give {keys.ALL_KEYS} if you mean that")
    if key is None:
        await keys.clear(prefix, span)
        return
    wanted = keys.read(key)
    async with keys.open() as client:
        await client.delete(keys.pack(wanted), family=keys.family)
        keys.acknowledge(wanted)


@command("range", _KEYS)
async def range_(
    keys: Keys,
    begin: Annotated[
        str,
        typer.Argument(help="First key, inclusive; absent: from the start. Write -- before one that begins with -."),
    ] = "",
    end: Annotated[str | None, typer.Argument(help="Last key, exclusive; absent: \\xff.")] = None,
    prefix: Annotated[
        str | None, typer.Option("--prefix", help="All keys that begin like this; without BEGIN and END.")
    ] = None,
    limit: Annotated[int, typer.Option("--limit", "-l", help="Most pairs to print; 0: all.", min=0)] = 0,
    reverse: Annotated[bool, typer.Option("--reverse", "-r", help="In descending order.")] = False,
    keys_only: Annotated[bool, typer.Option("--keys-only", help="Print no values.")] = False,
    consistency: Consistency = None,
) -> int:
    """
    Print keys and values of a range, one pair a line: key, tab, value.

    Where they may hold tabs or line breaks, --hex, --base64 or -o json keep them apart; "encoding" is as with get.
    """
    bounds, before = keys.bounds(begin, end, prefix), "[\n  "
    keys.target.must_exist()
    async with keys.open(consistency, lasts=True) as client:
        async for packed, stored in client.scan(*bounds, limit=limit or None, reverse=reverse, family=keys.family):
            try:
                key = keys.unpack(packed)
            except ValueError:
                keys.cannot_show(f"key {packed!r} is none of a program: kvorum range shows it without --url")
                continue
            fields = {} if keys_only else keys.decode(key, stored)
            if keys.target.json:
                pair = json.dumps(keys.document(key, **fields), ensure_ascii=False, indent=keys.INDENT)
                write_bytes((before + pair.replace("\n", "\n  ")).encode("utf-8", "backslashreplace"))
                before = ",\n  "
            else:
                write_bytes(keys.line(key, fields) + b"\n")
    if keys.target.json:
        write_bytes(b"[]\n" if before.startswith("[") else b"\n]\n")
    return keys.ending


@command("watch", _KEYS)
async def watch(
    keys: Keys,
    prefix: Annotated[
        str,
        typer.Argument(help="Keys that begin like this; absent: all. Write -- before one that begins with -."),
    ] = "",
    from_version: Annotated[
        int | None,
        typer.Option("--from-version", help="Print what has changed since this version too, as -o json names it."),
    ] = None,
) -> int:
    """
    Print changes as they come, one a line, until Ctrl-C: set, tab, key, tab, value; or delete, tab, key.

    A range that was deleted at once is one line: clear, tab, first key, tab, the key after the last one.

    With -o json each line is an object; "encoding" is as with get. It goes on at another node when one fails.
    """
    try:
        async with aclosing(keys.changes(prefix, from_version)) as changes:
            async for change in changes:
                write_bytes(change + b"\n")
                sys.stdout.flush()
    except asyncio.CancelledError:
        return ExitCode.INTERRUPTED  # Ctrl-C is how this command ends, and no reason for a message
    return ExitCode.DONE
