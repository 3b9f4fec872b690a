"""
How a call can fail, and what the caller may conclude from it.

Every error says two things: ``retryable``, whether the same call may be made again and can then succeed without
applying anything twice; and ``outcome_known``, whether it is certain that a write did not take effect. Branch on the
class or on these two, never on the text.
"""

from __future__ import annotations

from typing import Any, ClassVar


class KvorumError(Exception):
    """Root of everything this package raises on purpose."""

    retryable: ClassVar[bool] = False
    """The same call may be repeated, later or elsewhere, and cannot apply twice."""
    outcome_known: bool = True
    """It is certain that the call changed nothing."""
    retry_transaction: ClassVar[bool] = False
    """The whole transaction may be started again at a new read version; `KvorumClient.run` does."""
    _contenders = 0
    """After a conflict: how many connections contend for the same key, if the node says so."""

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
        """The server's error code, or None if the error was born on this side."""
        self.endpoint = endpoint
        """The node that answered, if one did."""
        self.leader_endpoint = leader_endpoint
        """The leader it named, if any."""

    @property
    def transient(self) -> bool:
        """It comes from an outage or from other programs: a step that does no harm twice may succeed later."""
        return (
            self.retryable or self.retry_transaction or isinstance(self, OutcomeUnknownError | TransactionTooOldError)
        )


class InvalidRequestError(KvorumError):
    """The request itself is wrong: arguments, keys, operations; repeating it cannot help."""


class TooLargeError(InvalidRequestError):
    """A value, a transaction or a conflict set is above the server's limit; split it."""


class PermissionDeniedError(KvorumError):
    """No valid credentials, or not allowed."""


class ConflictError(KvorumError):
    """Something the transaction read was written since its read version; start it again from the beginning."""

    retry_transaction = True
    key: Any = None
    """
    What others wrote, if `run` gave up because of it and it could be found: bytes, or, from a database of `connect`,
    the key as the program writes it.
    """

    def __str__(self) -> str:
        text = super().__str__()
        return text if self.key is None else f"{text}. Others wrote the key {self.key!r}"


class TransactionTooOldError(KvorumError):
    """The read version is no longer kept; start the transaction again."""

    retry_transaction = True


class HistoryGoneError(TransactionTooOldError):
    """
    The changes that a watch would have to begin with are not kept any more.

    Read the data anew, in a transaction, and watch from its read version.
    """

    retry_transaction = False


class LeaseNotFoundError(KvorumError):
    """
    The lease has ended, and its keys with it; nothing was done.

    Grant a new one, but first see who holds now what the old one protected.
    """


class FutureVersionError(KvorumError):
    """The read version is not applied yet on the node asked; later, or on another node, it is."""

    retryable = True
    retry_transaction = True


class UnavailableError(KvorumError):
    """No node could do it within the call's time, and it certainly was not done."""

    retryable = True


class OverloadedError(UnavailableError):
    """The cluster has more work than it can take, and this call could wait no longer; nothing was done."""


class StaleReadError(UnavailableError):
    """A local read was refused: not allowed, or the node lost touch with its leader."""


class CertificateRefusedError(UnavailableError):
    """The nodes refuse this client's certificate, so nothing was sent. Calls work again once its files are renewed."""


class DatabaseFailedError(UnavailableError):
    """The database in this process has stopped, for example on a broken disk; mend the cause and connect again."""

    retryable = False


class QuotaExceededError(KvorumError):
    """The disk is above its soft limit: only deletes pass until there is space again."""


class ReadTimeoutError(UnavailableError):
    """A read was not answered in time; it changes nothing, so it may simply be repeated."""


class OutcomeUnknownError(KvorumError):
    """
    A write may or may not have taken effect, or may still do so.

    The next write or linearizable read of the same client settles that: the write has taken effect before it, or never
    will. To repeat a write safely from anywhere, make it in a transaction that checks and stores an id of its own.
    """

    outcome_known = False


class LeaseLostError(KvorumError):
    """
    A lease or a lock ended while its holder still worked: others may hold it now.

    From ``confirm`` it means that the transaction wrote nothing. From the block it has ``outcome_known`` False: a write
    that was under way may still take effect.
    """


class DatabaseInUseError(KvorumError):
    """Another process has opened this directory."""


class UnreadableError(KvorumError):
    """A transaction read what its own versionstamped write decides only at commit."""


class TransactionClosedError(KvorumError):
    """The transaction was committed, or its commit failed; start another one."""


class ClientClosedError(KvorumError):
    """The client was closed, before the call or during it and then before anything was sent."""


class ProtocolViolationError(KvorumError):
    """The peer does not speak the contract; is it a kvorum client port? A write it was given may have been done."""

    outcome_known = False


class NotOfferedError(ProtocolViolationError):
    """The server does not have this method: it is older. The connection is in order."""


class WrongPortError(ProtocolViolationError):
    """Another port of a node answers, for HTTP or for peers; nothing was done. The text says where clients go."""

    outcome_known = True
