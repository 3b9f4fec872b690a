"""The attempts of one transaction: each with a new read version, until one commits or the time is over."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Self

from kvorum_client._base.inline import on_loop
from kvorum_client._base.interrupts import is_interrupt, pass_on
from kvorum_client._base.retry import Deadline
from kvorum_client._transactions.contention import Contender
from kvorum_client._transactions.transaction import RUN_BUDGETS, Transaction
from kvorum_client.errors import ConflictError, InvalidRequestError, KvorumError

if TYPE_CHECKING:
    from collections.abc import Iterator
    from types import TracebackType

    from kvorum_client._calls.calls import Caller
    from kvorum_client._transactions.contention import Contention


class Attempts:
    """
    The retry loop of a transaction: begins each attempt, and decides after a failure whether to retry.

    ::

        with Attempts(...) as attempts:
            while True:
                transaction = attempts.begin()
                try:
                    ...  # read and write
                    await transaction.finish()
                except KvorumError as problem:
                    await attempts.again(problem)
                else:
                    return

    Args:
        caller: Sends the transaction's requests.
        contention: The keys on which this client's transactions conflict.
        attempts: The maximum number of attempts; None retries until the timeout.
        retry_unknown: Whether to retry even if a commit may have taken effect.
        timeout_s: Seconds after which no further attempt begins; None is `RUN_BUDGETS` times a call's timeout.
    """

    def __init__(
        self,
        caller: Caller,
        contention: Contention,
        *,
        attempts: int | None = None,
        retry_unknown: bool = False,
        timeout_s: float | None = None,
    ) -> None:
        caller.check_process()
        if attempts is not None and attempts < 1:
            text = "attempts must be at least 1"
            raise InvalidRequestError(text)
        self._caller = caller
        self._left = attempts
        self._retry_unknown = retry_unknown
        self._timeout_s = timeout_s
        self._deadline = Deadline(RUN_BUDGETS * caller.settings.timeout_s if timeout_s is None else timeout_s)
        if contention.queues:  # those of a loop that has closed would never move
            caller.bind(self._deadline.loop)
        self._contender = Contender(contention, self._deadline, caller.random)
        self._transaction: Transaction | None = None
        self._kept: dict[int, Any] = {}

    def begin(self) -> Transaction:
        """Return a new transaction for the next attempt."""
        if self._left is not None:
            self._left -= 1
        self._transaction = Transaction(self._caller, timeout_s=self._timeout_s, contender=self._contender)
        self._transaction.kept = self._kept
        return self._transaction

    async def again(self, problem: KvorumError) -> None:
        """Wait until the next attempt may begin, or raise ``problem`` if there will be no retry."""
        transaction = self._transaction
        assert transaction is not None, "an attempt was begun"
        if await self._is_void(problem):
            return
        may = transaction.may_begin_again(problem, retry_unknown=self._retry_unknown)
        if not may or self._left == 0 or self._deadline.remaining <= 0:
            if isinstance(problem, ConflictError) and problem.code is not None and problem.key is None:
                problem.key = await transaction.find_conflict()
            raise problem
        await on_loop(self._contender.pause(transaction.collides_on, problem._contenders))  # noqa: SLF001 - of this package

    async def goes_on_after(self, problem: BaseException) -> bool:
        """
        Do `again` for an error that is not kvorum's own; False if the caller is to raise it.

        An `asyncio.TaskGroup` wraps kvorum's errors in a group. If that holds only outages and conflicts, it counts as
        one of them. If it holds other errors too, it is raised whole once there is no retry.
        """
        errors = [*_leaves(problem)]
        passing = [each for each in errors if isinstance(each, KvorumError) and each.transient]
        if not passing:
            return await self._is_void(problem)
        try:
            await self.again(max(passing, key=lambda each: (not each.outcome_known, each.retry_transaction)))
        except KvorumError as last:
            pass_on(last)
            if len(passing) == len(errors):
                raise
            return False
        return True

    async def _is_void(self, problem: BaseException) -> bool:
        """Whether the attempt has raised this after outdated reads. Then another begins, however late it is."""
        assert self._transaction is not None, "an attempt was begun"
        if is_interrupt(problem) or not await self._transaction.was_outdated(problem):
            return False
        self._contender.conflicts += 1
        return True

    def leave(self) -> None:
        """End the loop, whatever its outcome, so that transactions waiting for the same keys can proceed."""
        self._contender.leave()
        if self._transaction is not None:
            self._transaction.note_outcome()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.leave()


def _leaves(problem: BaseException) -> Iterator[BaseException]:
    """The errors in a group and its groups, or a single error itself."""
    if isinstance(problem, BaseExceptionGroup):
        for each in problem.exceptions:
            yield from _leaves(each)
    else:
        yield problem
