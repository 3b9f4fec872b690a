"""What a program can be told of the calls that its client makes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from kvorum_client.errors import KvorumError


class Observer:
    """
    Callbacks for a client's calls, for tracing and metrics.

    Override the methods that you need, and pass an instance to `connect`, `connect_async` or `KvorumClient`. The
    methods run on the client's event loop: they must return quickly and not raise.

    One `get` or `set` is one call; a transaction is several. A call is retried, perhaps on another node, until it
    succeeds or times out.
    """

    def call_begun(self, method: str, family: str | None) -> Any:  # noqa: ARG002 - for those who override it
        """
        Called when a call begins.

        Args:
            method: The name of the Thrift method, such as ``setKey``.
            family: The column family; None is the default family.

        Returns:
            Any object. `attempted` and `call_ended` receive it as ``call``.
        """
        return None

    def attempted(self, call: Any, endpoint: str, problem: KvorumError | None) -> None:
        """Called after each attempt on a node. ``problem`` is None on success; a failed attempt may be retried."""

    def call_ended(self, call: Any, problem: BaseException | None) -> None:
        """Called when a call ends. ``problem`` is its error or cancellation, or None on success."""

    def leader_changed(self, endpoint: str) -> None:
        """Called when the client learns of a new leader, with the leader's endpoint."""
