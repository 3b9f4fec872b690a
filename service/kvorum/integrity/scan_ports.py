"""What the scan needs of a node. `scan_node` implements it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Collection, Coroutine, Generator

    from kvorum.core.cluster import Configuration
    from kvorum.core.ids import Index, NodeId
    from kvorum.core.ports import OwnedView
    from kvorum.integrity.scan_state import Replica
    from kvorum.storage.table_spans import TableSpan


class Host(Protocol):
    """The process that the scan runs in."""

    def stopwatch(self) -> float:
        """Seconds, by which a walk measures its work and its pauses."""
        ...

    def create_task(self, step: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run a step in the background."""
        ...

    def in_thread[T](self, call: Callable[[], T]) -> asyncio.Future[T]:
        """Begin a call that blocks."""
        ...

    def read_state(self) -> bytes:
        """The file ``scan``. Raises OSError."""
        ...

    def write_state(self, data: bytes, *, sync: bool) -> None:
        """Replace that file. The call blocks, and raises OSError."""
        ...


class Cluster(Protocol):
    """The cluster, as this node sees it."""

    def members(self) -> Configuration | None:
        """None before this node keeps a log, and once it stops."""
        ...

    def leader(self) -> NodeId | None:
        """The known leader. This node counts only while it serves, and is not about to stop."""
        ...

    def last_index(self) -> Index:
        """The end of this node's log."""
        ...

    def peers(self) -> Collection[NodeId]:
        """The linked peers of this very release. Another release may not know the frame, or hash by other rules."""
        ...

    def send(self, peer: NodeId, note: bytes) -> bool:
        """False if the note has certainly not left. It arrives before any entry that is appended later."""
        ...


class Store(Protocol):
    """This node's rows."""

    def replica(self) -> Replica:
        """Changes when the store is replaced."""
        ...

    def obstacle(self) -> str | None:
        """Why this node should not read now, if so."""
        ...

    def applied_index(self) -> Index:
        """What a view shows now."""
        ...

    def stop_at(self, index: Index, reached: Callable[[], None]) -> Callable[[], None]:
        """Call back when a later index is applied, or a snapshot has passed it. Returns a call that cancels this."""
        ...

    def view(self) -> OwnedView:
        """A view that fills no cache."""
        ...

    def report_if_damage(self, error: BaseException) -> bool:
        """Mark the node if damage has caused an error; returns whether it has."""
        ...


class Mark(Protocol):
    """What carries a verdict over a restart, and has the node act on it."""

    def take_verdict(self, store: str, *, is_outvoted: bool) -> None:
        """Mark this node as the scan has judged one of its stores."""
        ...


class Files(Protocol):
    """This node's files. Each step of a generator blocks, and any thread may take it."""

    def empty_cache(self) -> Generator[None]:
        """Empty the engine's cache, whose blocks would hide damage in their files. These steps don't block."""
        ...

    def check(self) -> Generator[int]:
        """Check all that the next start needs, apart from the rows."""
        ...

    def tables(self) -> list[TableSpan]:
        """The tables in use, by their first keys; from any thread."""
        ...

    def table_bytes(self) -> int:
        """The size of all tables, with those that only a view holds. The call is cheap."""
        ...

    def fetch(self, table: TableSpan, *, anew: bool) -> Generator[int]:
        """Bring a table into the page cache. With ``anew``, all of it comes from the disk."""
        ...
