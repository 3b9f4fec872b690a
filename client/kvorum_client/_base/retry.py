"""What to do after a failed attempt: the error table as data, and the time budget of a call."""

from __future__ import annotations

import asyncio
import math
from dataclasses import dataclass
from enum import Enum
from typing import Final

from kvorum_client._base.arguments import check_seconds
from kvorum_client._base.counters import CounterOverflowError, NotACounterError
from kvorum_client._base.inline import here
from kvorum_client.errors import (
    ConflictError,
    FutureVersionError,
    InvalidRequestError,
    KvorumError,
    LeaseNotFoundError,
    OutcomeUnknownError,
    OverloadedError,
    PermissionDeniedError,
    QuotaExceededError,
    ReadTimeoutError,
    StaleReadError,
    TooLargeError,
    TransactionTooOldError,
    UnavailableError,
)
from kvorum_idl.clock import steady
from kvorum_idl.methods import CallKind


class Retry(Enum):
    """What a failed attempt asks for."""

    FAIL = "fail"
    """Tell the caller."""
    AT_LEADER = "at leader"
    """At once, at the leader the reply names; the cached leader is wrong."""
    PAUSE = "pause"
    """After a pause; the node's answer was final for this attempt only."""
    ELSEWHERE = "elsewhere"
    """At another node, without a pause while there is one left to try."""
    UNKNOWN = "unknown"
    """The write may have been done."""


@dataclass(frozen=True, slots=True)
class Rule:
    """One row of the error table."""

    error: type[KvorumError]
    read: Retry
    write: Retry


RULES: Final[dict[str, Rule]] = {
    "BAD_REQUEST": Rule(InvalidRequestError, Retry.FAIL, Retry.FAIL),
    "INVALID_ARGUMENT": Rule(InvalidRequestError, Retry.FAIL, Retry.FAIL),
    "INVALID_KEY": Rule(InvalidRequestError, Retry.FAIL, Retry.FAIL),
    "INVALID_OPERATION": Rule(InvalidRequestError, Retry.FAIL, Retry.FAIL),
    "UNSUPPORTED": Rule(InvalidRequestError, Retry.FAIL, Retry.FAIL),
    "TOO_LARGE": Rule(TooLargeError, Retry.FAIL, Retry.FAIL),
    "CONFLICT": Rule(ConflictError, Retry.FAIL, Retry.FAIL),
    "TRANSACTION_TOO_OLD": Rule(TransactionTooOldError, Retry.FAIL, Retry.FAIL),
    "LEASE_NOT_FOUND": Rule(LeaseNotFoundError, Retry.FAIL, Retry.FAIL),
    "NOT_A_COUNTER": Rule(NotACounterError, Retry.FAIL, Retry.FAIL),
    "OVERFLOW": Rule(CounterOverflowError, Retry.FAIL, Retry.FAIL),
    "FUTURE_VERSION": Rule(FutureVersionError, Retry.ELSEWHERE, Retry.FAIL),
    "NOT_LEADER": Rule(UnavailableError, Retry.AT_LEADER, Retry.AT_LEADER),
    "UNAVAILABLE": Rule(UnavailableError, Retry.PAUSE, Retry.PAUSE),
    "OVERLOADED": Rule(OverloadedError, Retry.PAUSE, Retry.PAUSE),
    "STALE": Rule(StaleReadError, Retry.ELSEWHERE, Retry.FAIL),
    "QUOTA_EXCEEDED": Rule(QuotaExceededError, Retry.FAIL, Retry.FAIL),
    "TIMEOUT": Rule(ReadTimeoutError, Retry.ELSEWHERE, Retry.UNKNOWN),
    "INTERNAL": Rule(UnavailableError, Retry.ELSEWHERE, Retry.UNKNOWN),
    "OUTCOME_FORGOTTEN": Rule(OutcomeUnknownError, Retry.FAIL, Retry.FAIL),
    "UNAUTHENTICATED": Rule(PermissionDeniedError, Retry.FAIL, Retry.FAIL),
    "PERMISSION_DENIED": Rule(PermissionDeniedError, Retry.FAIL, Retry.FAIL),
    "CORRUPTION": Rule(UnavailableError, Retry.PAUSE, Retry.PAUSE),
    "NETWORK": Rule(UnavailableError, Retry.PAUSE, Retry.PAUSE),
}
"""Contract section 6. A code that is not listed comes from a newer server: nothing may be concluded from it."""

UNKNOWN_CODE: Final = Rule(UnavailableError, Retry.FAIL, Retry.UNKNOWN)


def rule_of(code: str) -> Rule:
    """The row for a code."""
    return RULES.get(code, UNKNOWN_CODE)


def error_of(code: str, text: str, endpoint: str, *, kind: CallKind, leader_endpoint: str | None = None) -> KvorumError:
    """The error to raise for a reply that failed."""
    rule = rule_of(code)
    kind_of_error = OutcomeUnknownError if kind is CallKind.WRITE and rule.write is Retry.UNKNOWN else rule.error
    text = text.removeprefix(f"{code}: ")
    return kind_of_error(
        f"{code} from {endpoint}: {text}", code=code, endpoint=endpoint, leader_endpoint=leader_endpoint
    )


class Deadline:
    """The time budget of one call, on the loop's clock."""

    __slots__ = ("at", "attempt_s", "begun", "loop")

    def __init__(self, seconds: float, attempt_s: float = math.inf) -> None:
        self.attempt_s = attempt_s
        """How long one node may take to answer, if that is less than usual."""
        self.loop = steady(asyncio.get_running_loop()) if here.host is None else here.host.loop
        self.begun = self.loop.time()
        try:
            self.at = self.begun + seconds
        except TypeError:  # checked only now, because every call comes here
            check_seconds("the timeout", seconds)
            raise

    @property
    def remaining(self) -> float:
        """Seconds left; zero or less when it is over."""
        return self.at - self.loop.time()
