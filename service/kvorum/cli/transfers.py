"""What ``export`` and ``import`` share: the database of their URL, and the keys of its subspace."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Final

from kvorum.cli.output import client_errors
from kvorum.cli.subspaces import path_of, show_path
from kvorum.core.limits import KEY_BYTES_MAX
from kvorum_client.subspace import BEHIND_ALL, Subspace

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum.cli.target import Target
    from kvorum_client.database import AsyncDatabase

PIPE: Final = "-"
URL_HELP: Final = "The database, as for kvorum.connect: a cluster with a subspace, or file:DIRECTORY."


def span_of(space: Subspace) -> tuple[bytes, bytes]:
    """All keys of a subspace; without a prefix also those that are no tuples."""
    return space.prefix, space.prefix + BEHIND_ALL if space.prefix else b"\xff" * KEY_BYTES_MAX


@contextlib.contextmanager
def opened(target: Target, subspace: str) -> Iterator[tuple[asyncio.Runner, AsyncDatabase, str]]:
    """What runs calls, the database of the URL, and its whole subspace; a client's error ends the command."""
    assert target.address is not None
    path = (*target.address.path, *path_of(subspace))
    with client_errors(), asyncio.Runner() as runner:
        db = target.database(own=False, path=path)
        try:
            yield runner, db, show_path(path)
        finally:
            runner.run(db.close())
