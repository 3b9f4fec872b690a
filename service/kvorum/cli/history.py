"""``kvorum history``: the archived commits that have changed some keys."""

from __future__ import annotations

import json
import math
import os
import tempfile
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from kvorum.backup.source import find_spans
from kvorum.cli.declare import command
from kvorum.cli.notation import read_key, show_key
from kvorum.cli.output import note, usage_error
from kvorum.cli.snapshot_output import note_gap, one_line_if_it_fails
from kvorum.cli.snapshot_save import CloudCredentials
from kvorum.cli.snapshots import TIMES, Identities, reading, time_of
from kvorum.cli.subspaces import path_of
from kvorum.cli.target import OUTPUT, Target, target_from
from kvorum.cli.text import for_terminal
from kvorum.cli.transfers import span_of
from kvorum.config.moment import is_end, show_time
from kvorum.core.limits import KEY_BYTES_MAX
from kvorum.export.lines import line_of
from kvorum_client.subspace import Subspace

if TYPE_CHECKING:
    from kvorum.restore.past_commits import Change

SPAN_MS: Final = 3_600_000
KEYS_SHOWN: Final = 10
VALUE_BYTES_SHOWN: Final = 100
InBackups = Annotated[
    str,
    typer.Option(
        "--backup", metavar="PREFIX", help="The directory or bucket prefix that holds the backups and the archive."
    ),
]
KeyPrefix = Annotated[
    str | None,
    typer.Option(
        "--prefix",
        help=(
            "All keys with this prefix, instead of KEY: user: or ('user', 1). In a tuple, only whole elements match."
        ),
    ),
]
SinceTime = Annotated[
    str | None,
    typer.Option(
        "--since", metavar="TIME", help=f"List commits from this time on: {TIMES}. Default: an hour before the end."
    ),
]
ScratchDirectory = Annotated[
    Path | None,
    typer.Option("--scratch", help="The directory in which a backup is unpacked. Default: the temporary directory."),
]


@command("history", target_from(OUTPUT))
def history(
    target: Target,
    backup: InBackups,
    key: Annotated[
        str | None,
        typer.Argument(help="The key: a string, or a tuple as in Python. Default: all keys of the subspace."),
    ] = None,
    subspace: Annotated[
        str, typer.Option("--subspace", help=r"The subspace, such as shop/eu or tenant/\[42]. Default: the top level.")
    ] = "",
    prefix: KeyPrefix = None,
    since: SinceTime = None,
    until: Annotated[
        str | None,
        typer.Option("--until", metavar="TIME", help="List commits up to this time. Default: the end of the archive."),
    ] = None,
    family: Annotated[
        str, typer.Option("--family", "-f", help="The column family. Default: the default family.", show_default=False)
    ] = "default",
    scratch: ScratchDirectory = None,
    identity: Identities = None,
    cloud_credentials: CloudCredentials = False,
) -> None:
    """
    List the archived commits that changed a key or subspace, oldest first.

    Each commit is shown with the version before it, and with up to ten keys. With -o json, each change is one line
    and has the whole value. The last lines, on stderr, name the spans that the archive had, and its gaps.

    The command replays the log from a backup, so refused commits don't show. Nor does a change of only a TTL. A key
    whose TTL or lease has ended shows as expired. A small cleared range shows as deletes, and a large one as one
    clear. A commit shows once the archiver has stored it, by default within five seconds.
    """
    from kvorum.restore.past_commits import tell_changes

    space, name = Subspace(path_of(subspace)), b"" if family == "default" else family.encode()
    ranges = [(name, *each) for each in _ranges(space, key, prefix)]
    since_ms = None if since is None else time_of("--since", since)
    until_ms = None if until is None or is_end(until) else time_of("--until", until)
    if since_ms is not None and until_ms is not None and since_ms > until_ms:
        usage_error("--since is after --until")
    printer, total = _Printer(space, as_json=target.json), 0
    with one_line_if_it_fails():
        spans = find_spans(backup, since_ms, until_ms, SPAN_MS, identities=identity or (), cloud=cloud_credentials)
        for found, window in spans:
            with (
                tempfile.TemporaryDirectory(prefix="kvorum-history-", dir=scratch) as directory,
                reading("replaying", found, bar=False) as (chunks, tail),
            ):
                assert tail is not None
                tell_changes(chunks, tail, Path(directory), ranges, window.first, printer.add)
            total += (commits := printer.finish())
            note(f"{commits:,} commit{'s' * (commits != 1)} {window}, in cluster {tail.backup.cluster_id}")
            note_gap(tail.history, window.last)
    if not total:
        note("nothing changed these keys then; check --subspace (the path of the program's URL), --family and --since")


def _ranges(space: Subspace, key: str | None, prefix: str | None) -> list[tuple[bytes, bytes]]:
    """At the top level, a text is a key of programs, and also one in bytes as ``kvorum set`` writes it."""
    if key is not None and prefix is not None:
        usage_error("give KEY or --prefix, not both")
    if not (text := key or prefix):
        return [span_of(space)]
    try:
        begins = [space.pack(read := read_key(text)), *([] if space.prefix else [os.fsencode(text)])]
    except (TypeError, ValueError) as problem:
        usage_error(str(problem))
    if key:
        return [(each, each + b"\x00") for each in begins]
    first = begins[0][:-1] if isinstance(read, str) else begins[0]  # without its last byte, a packed string goes on
    return [(first, first + b"\xff"), *((each, each + b"\xff" * KEY_BYTES_MAX) for each in begins[1:])]


class _Printer:
    """Prints a commit once all its changes were added."""

    def __init__(self, space: Subspace, *, as_json: bool) -> None:
        self._space, self._as_json = space, as_json
        self._shown: list[Change] = []
        self._kinds = Counter[str]()
        self._commits = 0

    def add(self, change: Change) -> None:
        if self._shown and self._shown[0].version != change.version:
            self._print_commit()
        self._kinds[change.kind] += 1
        if len(self._shown) < KEYS_SHOWN:
            self._shown.append(change)
        if self._as_json:
            print(json.dumps(self._document(change)))

    def finish(self) -> int:
        """Returns the number of commits since the last call."""
        if self._shown:
            self._print_commit()
        commits, self._commits = self._commits, 0
        return commits

    def _print_commit(self) -> None:
        if not self._as_json:
            version, did = self._shown[0].version, ", ".join(f"{n} {kind}" for kind, n in self._kinds.items())
            print(f"{show_time(self._shown[0].time_ms)}  version {version}: {did}; before: --at-version {version - 1}")
            for change in self._shown:
                print(f"    {change.kind}\t{self._text(change)}")
            if more := self._kinds.total() - len(self._shown):
                print(f"    and {more:,} more")
        self._shown, self._kinds, self._commits = [], Counter(), self._commits + 1

    def _text(self, change: Change) -> str:
        if change.kind == "clear":
            return "{begin}\t{end}".format(**self._cleared(change))
        if (value := change.value) is None:
            return self._key(change.key)
        rest = f"... ({len(value):,} bytes)" if len(value) > VALUE_BYTES_SHOWN else ""
        if not rest and type(number := self._document(change).get("value")) is int:  # stored in binary
            value = b"%d" % number
        return f"{self._key(change.key)}\t{for_terminal(value[:VALUE_BYTES_SHOWN], one_line=True)}{rest}"

    def _document(self, change: Change) -> dict[str, object]:
        """Key and value as in an export."""
        head = {"version": change.version, "time": show_time(change.time_ms), "type": change.kind}
        if change.kind == "clear":
            return head | self._cleared(change)
        line = line_of(change.key[len(self._space.prefix) :], change.value or b"", math.inf)
        fields = list(json.loads(line).items())
        return head | dict(fields[:1] if change.value is None else fields)

    def _cleared(self, change: Change) -> dict[str, str]:
        """Bounds need not be keys of programs, nor lie in the subspace."""
        return {"begin": repr(change.key), "end": repr(change.value) if change.value else "the last key"}

    def _key(self, key: bytes) -> str:
        with suppress(ValueError):
            return show_key(self._space.unpack(key))
        return repr(key[len(self._space.prefix) :])
