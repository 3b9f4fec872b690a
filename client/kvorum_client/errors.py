"""
The errors that kvorum raises.

Every error has two flags. ``retryable`` says whether the same call can safely be retried. ``outcome_known`` says
whether the call certainly wrote nothing. Branch on the class or on these flags, never on the message.
"""

from __future__ import annotations

from typing import Any, ClassVar


class KvorumError(Exception):
    """The base class of kvorum's errors."""

    retryable: ClassVar[bool] = False
    """Whether the same call may be retried, later or on another node, without taking effect twice."""
    outcome_known: bool = True
    """Whether it is certain that the call changed nothing."""
    retry_transaction: ClassVar[bool] = False
    """Whether the whole transaction may be retried at a new read version, as `KvorumClient.run` does."""
    _contenders = 0
    """After a conflict: how many connections contend for the same key, if the node says so."""
    _outdated = False
    """After a refusal: whether the client has newer credentials, or an address that may add a login."""
    _passing = False
    """After a refusal: whether a rotation may explain it. Whatever lives long treats it as an outage."""

    def __init__(
        self,
        message: str,
        *,
        code: str | None = None,
        endpoint: str | None = None,
        leader_endpoint: str | None = None,
    ) -> None:
        super().__init__(message)
        self.code = code
        """The server's error code, or None if the error arose in the client."""
        self.endpoint = endpoint
        """The endpoint of the node that answered, or None."""
        self.leader_endpoint = leader_endpoint
        """The endpoint of the leader according to that node, or None."""

    @property
    def transient(self) -> bool:
        """Whether an outage or contention caused the error, so that an idempotent operation may succeed later."""
        return (
            self.retryable or self.retry_transaction or isinstance(self, OutcomeUnknownError | TransactionTooOldError)
        )


class InvalidRequestError(KvorumError):
    """The request has an invalid argument, key or operation. Retrying cannot help."""


class TooLargeError(InvalidRequestError):
    """A value, a transaction, a conflict set or a mirror exceeds its size limit. Split it."""


class CursorError(InvalidRequestError):
    """The argument ``after`` of a page is damaged, or is the cursor of other pages."""


class PermissionDeniedError(KvorumError):
    """The client has no valid credentials, or lacks the permission for this operation."""


class ConflictError(KvorumError):
    """Another commit changed data that the transaction read. Retry the whole transaction."""

    retry_transaction = True
    key: Any = None
    """
    A key that the transaction read and others wrote; None if none is known.

    A key within a range is known only once ``run`` has given up. A database from `connect` raises the error with the
    decoded key. `KvorumClient` and observers get the key as bytes.
    """

    def __str__(self) -> str:
        text = super().__str__()
        return text if self.key is None else f"{text}. Others wrote the key {self.key!r}"


class TransactionTooOldError(KvorumError):
    """The transaction's read version is older than the retained history. Retry the whole transaction."""

    retry_transaction = True


class HistoryGoneError(TransactionTooOldError):
    """
    A watch needs changes that are older than the retained history, or the store's history has become another one.

    Read the data again in a transaction, and watch from that transaction's read version.
    """

    retry_transaction = False
    _new_after: int | None = None
    """A version after which all changes can be read and are new to the watch, if the node has named one."""


class LeaseNotFoundError(KvorumError):
    """
    The lease has expired or was revoked, and its keys are deleted. The call changed nothing.

    Before you continue with a new lease, check who now holds what the old lease protected.
    """


class FutureVersionError(KvorumError):
    """The node has not applied the requested read version yet. Retry later, or on another node."""

    retryable = True
    retry_transaction = True


class UnavailableError(KvorumError):
    """No node could serve the call within its timeout. The call changed nothing."""

    retryable = True


class OverloadedError(UnavailableError):
    """The cluster is overloaded, and the call could wait no longer. The call changed nothing."""


class StaleReadError(UnavailableError):
    """A node refused a local read: such reads are not allowed, or the node has lost contact with the leader."""


class CertificateRefusedError(UnavailableError):
    """The nodes reject the client's TLS certificate, so nothing was sent. Renew its files, and calls work again."""


class DatabaseFailedError(UnavailableError):
    """The embedded database has stopped, for example on a disk failure. Fix the cause and connect again."""

    retryable = False


class QuotaExceededError(KvorumError):
    """The store is over its disk quota. Deletes are the only writes accepted until space is freed."""


class ReadTimeoutError(UnavailableError):
    """A read timed out. Reads change nothing, so retrying is safe."""


class OutcomeUnknownError(KvorumError):
    """
    A write may or may not have taken effect, or may still do so.

    After the same client's next write or linearizable read, the write has either taken effect or never will. To retry a
    write safely from any client, make it in a transaction that checks and stores a unique id.
    """

    outcome_known = False


class LeaseLostError(KvorumError):
    """
    A lease or a lock expired while it was in use. Another process may hold the lock now.

    If ``confirm`` raised the error, the transaction wrote nothing. If the ``with`` block raised it, ``outcome_known``
    is False: a write that was in flight may still take effect.
    """


class DatabaseInUseError(KvorumError):
    """Another process has opened the database's directory and does not share it."""


class UnreadableError(KvorumError):
    """A transaction tried to read its own versionstamped write, which is only known at the commit."""


class TransactionClosedError(KvorumError):
    """The transaction was already committed or cancelled, or its commit failed. Start a new transaction."""


class ClientClosedError(KvorumError):
    """The client was closed before the call could send anything."""


class ProtocolViolationError(KvorumError):
    """
    The server's reply violates kvorum's protocol; check that the port is a kvorum client port.

    A write that was sent may have taken effect.
    """

    outcome_known = False


class NotOfferedError(ProtocolViolationError):
    """The server runs an older release that lacks this method. The connection is still usable."""


class WrongPortError(ProtocolViolationError):
    """The endpoint is a node's HTTP or peer port. The call changed nothing; the message says where to connect."""

    outcome_known = True
