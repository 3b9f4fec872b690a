"""Downloads a snapshot, from the next node if a node breaks off."""

from __future__ import annotations

from contextlib import suppress
from typing import IO, TYPE_CHECKING, cast

from kvorum.admin.client import AdminError
from kvorum.backup.chunks import BrokenStreamError, read_chunks

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from kvorum.admin.client import AdminClient
    from kvorum.backup.destination import Saved


def download(
    client: AdminClient,
    path: str,
    write: Callable[[Iterable[bytes]], Saved],
    warn: Callable[[str], object],
    *,
    can_start_over: bool = True,
    is_routine: bool = True,
) -> Saved:
    """
    Give a snapshot to ``write``. A pipe cannot start over, because its reader has the first bytes already.

    An outvoted node gives its data only to a backup that names no other node, and is not routine: one that neither a
    restore nor retention will take for the newest one of a prefix.

    Raises:
        AdminError: No node begins to send.
        SnapshotFileError: No node sends a whole snapshot, or the destination fails.
    """
    if is_routine or client.has_several_nodes:
        path += f"{'&' if '?' in path else '?'}prefer_sound=true"
    response = client.open("GET", path)
    while True:
        try:
            with response as body:
                return write(read_chunks(cast("IO[bytes]", body)))
        except BrokenStreamError as broken:
            sender = client.answered_by
            if can_start_over and client.pass_over():
                with suppress(AdminError):
                    response = client.open("GET", path)
                    warn(f"the snapshot of {sender} broke off; starting again with {client.answered_by}")
                    continue
            message = f"{broken}. If {sender} breaks off again, kvorum status says whether its data is damaged"
            raise BrokenStreamError(message) from broken
