"""``kvorum get``, ``set``, ``delete``, ``range`` and ``watch``, each for all notations of keys and values."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import AsyncIterable
from contextlib import aclosing
from typing import Annotated, Any, Final

import typer

from kvorum.admin.table_guard import alone
from kvorum.cli._times import as_time
from kvorum.cli.byte_keys import STDIN, Keys
from kvorum.cli.declare import Shared, command, option
from kvorum.cli.output import note, print_json, run_async, usage_error, write_bytes
from kvorum.cli.table_keys import delete_key, must_leave_tables_whole
from kvorum.cli.target import ENDPOINTS, OUTPUT, TIMEOUT, Target, url_option
from kvorum.cli.text import Encoding
from kvorum.core.exit_codes import ExitCode

Key = Annotated[str, typer.Argument(help="The key. Write -- before a key that begins with -.")]
Consistency = Annotated[
    str | None,
    typer.Option(
        "--consistency",
        help=("The consistency of the read: read_index (linearizable), leader or local. Default: the node's setting."),
    ),
]
TextPrefix = Annotated[
    str | None,
    typer.Option(
        "--text-prefix",
        help="Like --prefix, but with --url it also matches the start of a string: user: finds the key user:1.",
    ),
]


def _one_prefix(prefix: str | None, text_prefix: str | None) -> str | None:
    if prefix is not None and text_prefix is not None:
        usage_error("give --prefix or --text-prefix, not both")
    return text_prefix if prefix is None else prefix


def _notation(context: typer.Context, family: str | None, hexadecimal: bool, base64: bool, **options: Any) -> Keys:
    """Bytes, or what programs write if there is a URL."""
    target = Target.of(context, **options)
    if target.address is None:
        if hexadecimal and base64:
            usage_error("--hex and --base64 exclude each other")
        encoding = Encoding.HEX if hexadecimal else Encoding.BASE64 if base64 else Encoding.TEXT
        return Keys(target, family, encoding)
    if hexadecimal or base64 or family is not None:
        usage_error("--hex, --base64 and --family are for keys in bytes: leave them out, or use --endpoints")
    from kvorum.cli.program_keys import ProgramKeys

    return ProgramKeys(target)


_URL: Final = url_option(
    "Use keys and values as programs do that call kvorum.connect(URL), instead of raw bytes. A "
    "key is a string, or a tuple as in Python: \"('user', 42)\". A value is read as JSON, or as a"
    " string if it is not JSON."
)
_IN_BYTES: Final = (
    option("family", str | None, None, "--family", "-f", help="The column family. Default: the default family."),
    option("hexadecimal", bool, False, "--hex", help="Keys and values are hexadecimal in arguments, input and output."),
    option("base64", bool, False, "--base64", help="Keys and values are base64 in arguments, input and output."),
)
_KEYS: Final = Shared(_notation, (_URL, ENDPOINTS, *_IN_BYTES, TIMEOUT, OUTPUT))


@command("get", _KEYS)
async def get(keys: Keys, key: Key, consistency: Consistency = None) -> int:
    """
    Print the value of a key, byte for byte. The exit code is 3 if the key does not exist.

    On a terminal, bytes that are not printable are escaped.

    With -o json, the field "encoding" is utf-8, or base64 if the key or the value is not UTF-8. "ttl_seconds" is
    the time that the key has left, or null if it never expires. A key of a lease has a "lease_id", and shows the
    lease's whole TTL.
    """
    wanted = keys.read(key)
    keys.target.must_exist()
    async with keys.open(consistency) as client:
        if keys.target.json:
            # One request, so that the value and its TTL are of one moment.
            ask, fields = client._reader(keys.family, None, None)  # noqa: SLF001 - no program needs this
            (found,) = (await ask("getMany", fields | {"keys": [keys.pack(wanted)], "with_ttl": True})).results
            stored = bytes(found.value) if found.found else None
            ttl_s = None if found.ttl_ms is None else found.ttl_ms / 1000
            keys.print_value(wanted, stored, ttl_seconds=ttl_s, lease_id=found.lease_id)
        else:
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
            help=(
                "The value, or - to read the value from standard input. Write -- before a value that begins"
                " with -: kvorum set n -- -5"
            )
        ),
    ],
    ttl: Annotated[
        float | None,
        typer.Option(
            "--ttl",
            help="The key expires after this time, such as 30 (seconds) or 2h, unless it is written again.",
            **as_time(),
        ),
    ] = None,
    lease_id: Annotated[
        int | None, typer.Option("--lease", help="The key expires with this lease, unless the key is written again.")
    ] = None,
    if_absent: Annotated[bool, typer.Option("--if-absent", help="Write only if the key does not exist.")] = False,
    if_value: Annotated[
        str | None, typer.Option("--if-value", help="Write only if the key has this value, which is read like VALUE.")
    ] = None,
) -> int:
    """
    Write a key. Exit code 0 means that the write is on the disks of a majority of the voters.

    With --if-absent or --if-value, the check and the write are atomic. The exit code is 7 if the check fails.

    The keys of a table are refused.
    """
    if if_absent and if_value is not None:
        usage_error("give --if-absent or --if-value, not both")
    if value == if_value == STDIN:
        usage_error("only one of VALUE and --if-value can be read from standard input")
    wanted, given = keys.read(key), keys.read_value(value)  # before the event loop, which would hold back Ctrl-C
    expected = None if if_value is None else keys.read_value(if_value)
    if if_value is not None and expected is None:
        usage_error("null is no value: for a missing key, give --if-absent")

    async def write() -> int:
        async with keys.open() as client:
            await must_leave_tables_whole(client, alone(keys.pack(wanted)), keys.family)
            if not if_absent and if_value is None:
                await client.set(keys.pack(wanted), keys.encode(given), family=keys.family, lease=lease_id, ttl_s=ttl)
            elif not await keys.swap(client, wanted, expected, given, lease=lease_id, ttl_s=ttl):
                note("not written: the key " + ("exists" if if_absent else "is missing, or has another value"))
                if keys.target.json:
                    print_json(keys.document(wanted) | {"ok": False})
                return ExitCode.UNMET
            keys.acknowledge(wanted)
            return ExitCode.DONE

    return run_async(write())


@command("delete", _KEYS)
async def delete(
    keys: Keys,
    key: Annotated[
        str | None, typer.Argument(help="The key, unless you give a range. Write -- before a key that begins with -.")
    ] = None,
    prefix: Annotated[str | None, typer.Option("--prefix", help="Delete all keys with this prefix.")] = None,
    span: Annotated[
        tuple[str, str] | None,
        typer.Option("--range", metavar="BEGIN END", help="Delete all keys from BEGIN (inclusive) to END (exclusive)."),
    ] = None,
    text_prefix: TextPrefix = None,
) -> None:
    """
    Delete a key or a range of keys.

    A range of any size is deleted atomically. A missing key is not an error, but gets a note on standard error.

    A record of a table is deleted with its index entries. Any other part of a table is refused.
    """
    prefix = _one_prefix(prefix, text_prefix)
    if [key, prefix, span].count(None) != 2:
        usage_error(keys.WHAT_TO_DELETE)
    if key is None:
        await keys.clear(prefix, span, is_text=text_prefix is not None)
        return
    wanted = keys.read(key)
    async with keys.open() as client:
        deleted = await delete_key(client, keys.pack(wanted), keys.family)
        keys.acknowledge(wanted)
        await keys.say_if_empty(client, alone(keys.pack(wanted)), deleted, f"nothing was deleted: {keys.NO_SUCH_KEY}")


@command("range", _KEYS)
async def range_(
    keys: Keys,
    begin: Annotated[
        str,
        typer.Argument(help="The first key (inclusive). Default: the start. Write -- before a key that begins with -."),
    ] = "",
    end: Annotated[str | None, typer.Argument(help="The end of the range (exclusive). Default: \\xff.")] = None,
    prefix: Annotated[
        str | None, typer.Option("--prefix", help="All keys with this prefix, instead of BEGIN and END.")
    ] = None,
    limit: Annotated[int, typer.Option("--limit", "-l", help="Print at most this many keys. 0 means all.", min=0)] = 0,
    reverse: Annotated[bool, typer.Option("--reverse", "-r", help="Print the keys in descending order.")] = False,
    keys_only: Annotated[bool, typer.Option("--keys-only", help="Print no values.")] = False,
    count: Annotated[bool, typer.Option("--count", help="Print only the number of keys.")] = False,
    consistency: Consistency = None,
    text_prefix: TextPrefix = None,
) -> int:
    """
    Print the keys and values of a range. Each line has a key, a tab and a value.

    If keys or values may contain tabs or line breaks, use --hex, --base64 or -o json. The field "encoding" is as for
    kvorum get.
    """
    bounds = keys.bounds(begin, end, _one_prefix(prefix, text_prefix), is_text=text_prefix is not None)
    if count and limit:
        usage_error("--count counts all keys of the range: leave --limit out")
    keys.target.must_exist()
    async with keys.open(consistency, lasts=True) as client:
        if count:
            number = await client.count(*bounds, family=keys.family)
            keys.target.print(str(number), {"count": number})
        else:
            pairs = client.scan(*bounds, limit=limit or None, reverse=reverse, family=keys.family)
            await _print_pairs(keys, pairs, keys_only=keys_only)
    return keys.ending


async def _print_pairs(keys: Keys, pairs: AsyncIterable[tuple[bytes, bytes]], *, keys_only: bool) -> None:
    before = "[\n  "
    async for packed, stored in pairs:
        try:
            key = keys.unpack(packed)
        except ValueError:
            keys.cannot_show(f"key {packed!r} is none of a program: kvorum range shows it without --url")
            continue
        fields = {} if keys_only else keys.decode(key, stored)
        if keys.target.json:
            pair = json.dumps(keys.document(key, **fields), ensure_ascii=False)
            write_bytes((before + pair).encode("utf-8", "backslashreplace"))
            before = ",\n  "
        else:
            write_bytes(keys.line(key, fields) + b"\n")
    if keys.target.json:
        write_bytes(b"[]\n" if before.startswith("[") else b"\n]\n")


@command("watch", _KEYS)
async def watch(
    keys: Keys,
    prefix: Annotated[
        str,
        typer.Argument(
            help="Watch the keys with this prefix. Default: all keys. Write -- before a prefix that begins with -."
        ),
    ] = "",
    from_version: Annotated[
        int | None,
        typer.Option(
            "--from-version",
            help="Also print the changes since this version. -o json shows the version of each change.",
        ),
    ] = None,
) -> int:
    """
    Print changes as they happen, until Ctrl-C. If a node fails, the watch continues on another node.

    Each change is one line, with tabs between its fields: "set KEY VALUE", "delete KEY", or "clear BEGIN END" for a
    deleted range. END is exclusive.

    With -o json, each line is an object. The field "encoding" is as for kvorum get.
    """
    try:
        async with aclosing(keys.changes(prefix, from_version)) as changes:
            async for change in changes:
                write_bytes(change + b"\n")
                sys.stdout.flush()
    except asyncio.CancelledError:
        return ExitCode.INTERRUPTED  # Ctrl-C is how this command ends, and no reason for a message
    return ExitCode.DONE
