"""The one private module of the client that tasks, recipes and back ends may use. No release promises its names."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from kvorum_client._api.inspection import Inspector
from kvorum_client._base import log_thread, usage
from kvorum_client._base.hiding import hide_secrets
from kvorum_client._base.interrupts import pass_on
from kvorum_client._base.outage import PAUSE_S, PAUSE_S_MAX, Outage, outlasted
from kvorum_client._base.pickling import refuses_plain_pickle
from kvorum_client._base.reserve import Reserved
from kvorum_client._calls.cache_templates import Change, Written, requests_of
from kvorum_client._former import keep_former_paths
from kvorum_client._transactions.transaction import Transaction
from kvorum_client._transactions.turn import Turn
from kvorum_client.database._aio import isolation
from kvorum_client.database._aio.codecs import check_dict_keys
from kvorum_client.database._aio.pending import Step
from kvorum_client.database._aio.url import Address, Resolved, parse_again
from kvorum_client.errors import HistoryGoneError
from kvorum_idl import load as load_idl

if TYPE_CHECKING:
    from kvorum_client._api.client import KvorumClient
    from kvorum_client._calls.cache import CacheCalls
    from kvorum_client._calls.watch import Watch
    from kvorum_client.database._aio.changes import AsyncChanges

__all__ = [
    "PAUSE_S",
    "PAUSE_S_MAX",
    "Address",
    "Change",
    "Inspector",
    "Outage",
    "Reserved",
    "Resolved",
    "Step",
    "Turn",
    "Written",
    "cache_calls",
    "check_dict_keys",
    "hide_secrets",
    "isolation",
    "joined_functions_ended",
    "keep_former_paths",
    "load_idl",
    "log_thread",
    "new_after",
    "note_history",
    "note_served",
    "on_demand",
    "outlasted",
    "parse_again",
    "pass_on",
    "position_of",
    "refuses_plain_pickle",
    "requests_of",
    "transaction_beside",
    "usage",
    "writes_in",
]


def cache_calls(client: KvorumClient) -> CacheCalls:
    """The calls of the memory cache. Ask for each call: a forked child has others."""
    return client._cache  # noqa: SLF001 - of this package


def new_after(problem: Exception) -> int | None:
    """After a watch's error: a version after which all changes are new to that watch, if the node has named one."""
    return problem._new_after if isinstance(problem, HistoryGoneError) else None  # noqa: SLF001 - of this package


def position_of(changes: AsyncChanges) -> tuple[int | None, int, str]:
    """A watch's ``version`` and ``beyond``, and a point of their history. The point is empty if no node named one."""
    return changes._backlog.position[0], changes.beyond, changes._history  # noqa: SLF001 - of this package


def on_demand(watch: Watch) -> Watch:
    """Have a new watch send calls only when it is read or polled. Such a watch does not keep its place."""
    watch._ahead.give_way()  # noqa: SLF001 - of this package
    return watch


def note_history(client: KvorumClient, version: int, point: str) -> None:
    """Say to which history a stored version belongs, for the watch that resumes there."""
    client._caller.points.remember(version, point)  # noqa: SLF001 - of this package


def note_served(client: KvorumClient) -> None:
    """Say that another process has just used this client's credentials. So a refusal of them may pass."""
    client._caller.refusals.was_served = True  # noqa: SLF001 - of this package


def transaction_beside(tr: Transaction) -> Transaction:
    """Another transaction of the same client."""
    return Transaction(tr._caller, timeout_s=None)  # noqa: SLF001 - of this package


def writes_in(tr: Transaction, spans: list[tuple[bytes, bytes]]) -> list[tuple[bytes, Any]]:
    """The keys that a transaction sets in these ranges, with their values; and those that it deletes, with None."""
    return [pair for span in spans for pair in tr._overlay.between("default", *span)]  # noqa: SLF001 - of this package


async def joined_functions_ended(transaction: Transaction) -> None:
    """Wait for the joined functions that other tasks or threads are still running."""
    await transaction._await_steps()  # noqa: SLF001 - of this package
