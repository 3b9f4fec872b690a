"""One granted lease, from its grant to its end: what `AsyncLease` and `AsyncLock` are made of."""

from __future__ import annotations

import asyncio
import contextvars
import functools
import logging
import math
import os
from typing import TYPE_CHECKING, Final, Self, cast

from kvorum_client._base.cleaning_up import GRACE_S, see_through
from kvorum_client._base.inline import here, on_loop, the_loop
from kvorum_client._base.interrupts import pass_on
from kvorum_client._base.outage import Outage
from kvorum_client.database.locks.closing import held, must_be_open
from kvorum_client.database.locks.standby import standby_for
from kvorum_client.errors import (
    CertificateRefusedError,
    ClientClosedError,
    KvorumError,
    LeaseLostError,
    LeaseNotFoundError,
    PermissionDeniedError,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from types import TracebackType

    from kvorum_client._api.client import KvorumClient
    from kvorum_client._calls.direct import DirectCaller

RENEWALS: Final = 3
"""How often a lease is renewed within its time."""

PAUSE_S: Final = 0.1
"""The least time between two renewals."""

DRIFT: Final = 0.01
"""By how much a lease ends earlier here than in the cluster, as a share of its time: clocks run unequally."""


_CLOSED: Final = "the database was closed while its lock or lease was held"


class _NewLeases:
    """
    The leases of blocking callers that have no timer yet.

    Most locks are released at once, and waking the loop to set and to cancel a timer would cost as much as a request.
    So the loop looks here after `PAUSE_S`, before which no renewal is due.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._timers: dict[KeptLease, Callable[[], None]] = {}
        """What sets the timer of each lease. It runs in the holder's context, whose trace the renewals belong to."""
        self._will_look = False

    def add(self, lease: KeptLease, set_timer: Callable[[], None]) -> None:
        """Have the loop set the timer of a lease in time; for any thread."""
        self._timers[lease] = functools.partial(contextvars.copy_context().run, set_timer)
        if not self._will_look:
            self._loop.call_soon_threadsafe(self._look_later)

    def withdraw(self, lease: KeptLease) -> bool:
        """Take a lease back, from any thread; True if it has got no timer, and now never will."""
        return self._timers.pop(lease, None) is not None

    def _look_later(self) -> None:
        if not self._will_look:
            self._will_look = True
            self._loop.call_later(PAUSE_S, self._look)

    def _look(self) -> None:
        self._will_look = False  # first: whoever has seen True has added its lease by now
        for lease in self._timers.copy():
            if (set_timer := self._timers.pop(lease, None)) is not None:
                set_timer()


_new_leases_of: Final = functools.cache(_NewLeases)


class KeptLease:
    """
    A lease that is renewed in the background, through outages, until it is stopped or has expired.

    Unlike `AsyncLease`, it has no block and cancels nothing, so your transactions must check that its keys still exist.
    Create one with `grant`, and use it on the same event loop.
    """

    def __init__(self, client: KvorumClient, lease: int, ttl: float, sent: float) -> None:
        self.id = lease
        """The id of the lease."""
        self._client = client
        self._ttl = ttl
        self._sent = sent
        """When the latest grant or renewal was sent that the cluster has acknowledged."""
        self._loop = the_loop()
        self._stopped = self._is_gone = False
        self._task: asyncio.Task[None] | None = None
        """Renews or revokes it; most leases of locks end before they need one."""
        self._timer: asyncio.TimerHandle | None = None
        """Starts that task; afterwards it stands in for the alarm of a block that has none."""
        self._due = math.inf
        """When the next renewal is to be sent, or the one under way must have ended."""
        self._stall = ""
        """For errors: that this process has kept a renewal from being sent."""
        self._refusal = ""
        """For errors: that the latest renewal has failed because of the client's certificate, token or rights."""
        self._among = None if here.host is None else _new_leases_of(self._loop)
        """Where the lease waits for its first timer, if a blocking caller has made it."""
        self._standby = None if (host := here.host or here.runs) is None else standby_for(host, ttl)
        self._spare_renewal: asyncio.Task[None] | None = None
        if here.host is None:
            self._renew_in_time()

    @classmethod
    async def grant(cls, client: KvorumClient, ttl: float) -> Self:
        """Create a lease with a time to live of ``ttl`` seconds, and start renewing it."""
        must_be_open(client)
        sent = the_loop().time()
        return cls(client, await client.grant_lease(ttl), ttl, sent)

    @property
    def ended(self) -> bool:
        """Whether the lease is no longer being renewed."""
        return self._stopped or self._is_gone or (self._task is not None and self._task.done())

    @property
    def _end(self) -> float:
        return self._sent + self._ttl * (1 - DRIFT)

    @property
    def certain_until(self) -> float:
        """The event loop's time, in seconds, before which the lease cannot expire."""
        return self._end

    def _plan_renewal(self) -> float:
        self._due = max(self._loop.time() + PAUSE_S, self._sent + self._ttl / RENEWALS)
        return self._due

    def _notice_stall(self) -> None:
        """Log it if a renewal is so late that the lease may have ended: nothing but this process can be the cause."""
        now = self._loop.time()
        if now >= self._end and now - self._due > self._ttl / RENEWALS and not self._stall:
            text = (
                f"this process could not renew a lease with a ttl of {self._ttl:g} s for {now - self._sent:.1f} s: "
                "it was paused, one long call into C kept the interpreter lock, or its event loop was blocked; "
                "raise the ttl"
            )
            self._stall = f"; {text}"
            logging.getLogger("kvorum").warning("%s", text)

    def _soon(self, work: Callable[[], object]) -> None:
        """Do something on the loop, without waiting for its thread."""
        if here.host is None:
            work()
        else:
            self._loop.call_soon_threadsafe(work)

    def _set_timer(self, when: float, work: Callable[[], None]) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if not self._stopped:
            self._timer = self._loop.call_at(when, work)

    def _renew_in_time(self) -> None:
        if self._standby is not None:
            self._standby.add(self._stand_in)
        set_timer = functools.partial(self._set_timer, self._plan_renewal(), self._start)
        if self._among is None:
            self._soon(set_timer)
        else:
            self._among.add(self, set_timer)

    def _start(self) -> None:
        self._task = asyncio.create_task(self._keep())
        self._task.add_done_callback(self._dismiss_standby)
        self._set_alarm(self._end)

    def _stand_in(self) -> None:
        """On the spare loop, while the lease's own loop is blocked. A lease that counts as lost stays so."""
        is_due = self._sent + self._ttl / RENEWALS < self._loop.time() < self._end
        if is_due and not self.ended and (self._spare_renewal is None or self._spare_renewal.done()):
            self._spare_renewal = asyncio.create_task(self._renew_on_spare())

    async def _renew_on_spare(self) -> None:
        sent, caller = self._loop.time(), cast("DirectCaller", self._client.caller)
        try:
            await caller.call_on_spare("renewLease", {"lease_id": self.id}, self._times())
        except LeaseNotFoundError:
            self._is_gone = True
        except KvorumError:
            return  # the next look tries again
        if self._loop.time() < self._end and not self._is_gone:  # else the holder may have seen it lost
            self._sent = max(self._sent, sent)
            # This runs before an alarm that has become due meanwhile.
            self._loop.call_soon_threadsafe(lambda: None if self._stopped else self._set_alarm(self._end))

    def _dismiss_standby(self, _: object = None) -> None:
        if self._standby is not None:
            self._standby.renewals.discard(self._stand_in)

    def stop(self) -> None:
        """Stop renewing the lease, so that it expires."""
        if not self._stopped:
            self._notice_stall()
        self._stopped, self._due = True, math.inf
        self._dismiss_standby()
        if self._among is None or not self._among.withdraw(self):
            self._soon(self._cancel)

    def _cancel(self) -> None:
        for pending in (self._timer, self._task):
            if pending is not None:
                pending.cancel()

    async def _keep(self) -> None:
        while True:
            try:
                await self.renew()
            except LeaseNotFoundError:
                self._set_alarm(self._loop.time())
                return
            except ClientClosedError:
                return
            except KvorumError as problem:  # the alarm ends the block if this lasts too long
                is_refused = isinstance(problem, CertificateRefusedError | PermissionDeniedError)
                self._refusal = f"; {problem}" if is_refused else ""
            await asyncio.sleep(self._plan_renewal() - self._loop.time())

    async def renew(self) -> None:
        """Reset the lease to its full time to live. Raises LeaseNotFoundError if the lease has ended."""
        self._notice_stall()
        sent, times = self._loop.time(), self._times()
        self._due = sent + times["timeout_s"]  # the call ends by then, unless this process stalls
        try:
            await self._client.renew_lease(self.id, **times)
        finally:
            self._notice_stall()
            self._due = math.inf
        self._sent, self._refusal = max(self._sent, sent), ""
        self._set_alarm(self._end)

    def _times(self) -> dict[str, float]:
        """Half of the time between two renewals for one node: another one takes over if the leader hangs."""
        between_s = self._ttl / RENEWALS
        return {"timeout_s": self._ttl - between_s, "attempt_s": between_s / 2}

    def _set_alarm(self, when: float) -> None:
        """Hear of the time until which it is certain to last."""

    def give_up(self) -> asyncio.Task[None]:
        """
        Revoke the lease in a background task, and return that task.

        A lease that is only stopped would get its full time to live again after an outage.
        """
        self.stop()
        self._task = asyncio.create_task(self._revoke())
        return self._task

    async def _revoke(self) -> None:
        outage = Outage(self._client, quota=False)
        while True:
            try:
                return await self._client.revoke_lease(self.id)
            except KvorumError as problem:
                if not outage.waits_out(problem):
                    return None
                await asyncio.sleep(outage.pause_s(problem))


class Renewal(KeptLease):
    """
    The lease of a block, which ends before the lease can.

    It can be made, begun and ended `inline`; whoever makes it there calls `keep`, once an interrupt cannot lose it.
    """

    def __init__(self, client: KvorumClient, lease: int, ttl: float, sent: float) -> None:
        super().__init__(client, lease, ttl, sent)
        self._process = os.getpid()
        self._alarm: asyncio.Timeout | None = None
        """Cancels the block, if that runs in a task."""
        self._begun = self._ran_out = self._is_closed = False
        self._block: tuple[asyncio.Task[object] | None, asyncio.Event] | None = None
        """The task of its block, and the event of that block's end."""
        held[self] = client, self._process

    def keep(self) -> None:
        """Have it renewed in time."""
        self._renew_in_time()

    @property
    def is_late(self) -> bool:
        """Whether a renewal should have been acknowledged by now."""
        return self._loop.time() > self._sent + self._ttl / RENEWALS

    @property
    def lost(self) -> bool:
        """Whether it may have ended in the cluster since its block began."""
        expired = self._alarm is not None and self._alarm.expired()
        return self._begun and (self.ended or expired or self._loop.time() >= self._end)

    def _set_alarm(self, when: float) -> None:
        if self._alarm is not None:
            if not self._alarm.expired():
                self._alarm.reschedule(when)
        elif self._begun and self._task is not None:
            self._set_timer(when, self._run_out)

    def _run_out(self) -> None:
        self._ran_out = True
        self.stop()

    def begin(self) -> None:
        """Begin a block that is no task's: only `lost` and `end` tell if the lease does not last."""
        self._begun = True
        if self._task is not None:
            self._soon(lambda: self._set_alarm(self._end))

    async def begin_block(self) -> None:
        """From now on the running task is cancelled before the lease can end."""
        if self._is_closed:  # its turn has come while the database was closing
            raise _lost(_CLOSED)
        self._block = asyncio.current_task(), asyncio.Event()
        self._alarm = await asyncio.timeout_at(self._end).__aenter__()
        self._begun = True

    async def end_block(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        """Do `end` for the block of a task."""
        assert self._alarm is not None
        assert self._block is not None
        if self._process == os.getpid():
            try:
                await self._alarm.__aexit__(kind, problem, traceback)
            except TimeoutError:
                self._ran_out = True
        try:
            await self.end(problem)
        finally:
            self._block[1].set()

    async def close(self, closer: asyncio.Task[object] | None) -> None:
        """Revoke the lease for the task that closes the database. The block of another task has to end first."""
        task, has_ended = self._block or (None, None)
        if has_ended is not None and task is not None and task is not closer and not task.done():
            if not self._stopped and not task.cancelling():  # a second cancellation would cut its clean-up short
                self._is_closed = True
                self.stop()
                self._set_alarm(self._loop.time())
            await has_ended.wait()
        if self in held:
            self._is_closed = True
            self.stop()
            await self._revoke()

    async def _revoke(self) -> None:
        await super()._revoke()
        held.pop(self, None)

    async def end(self, problem: BaseException | None = None) -> None:
        """Revoke the lease; raises LeaseLostError if it has not lasted."""
        if self._process != os.getpid():
            return  # a forked child leaves the block; the lease is its parent's
        self.stop()
        if self._is_closed and (problem is None or self._ran_out):
            raise _lost(_CLOSED) from problem
        if self._ran_out:
            why = "" if self._refusal else ": the cluster could not be reached, or has ended it"
            msg = f"the lease was not renewed within {self._ttl:g} s{why}"
            raise _lost(msg + self._stall + self._refusal) from problem
        await self._revoke_now(problem)

    async def _revoke_now(self, problem: BaseException | None) -> None:
        try:
            await self._client.revoke_lease(self.id, timeout_s=self._ttl)
            held.pop(self, None)
        except asyncio.CancelledError:
            if here.host is None:  # else the blocking caller has the loop do that
                await see_through(self.give_up(), GRACE_S)
            raise
        except LeaseNotFoundError as error:
            pass_on(error)
            if problem is None and not self._is_closed:
                msg = "the lease had ended in the cluster before its block did"
                raise _lost(msg + self._stall + self._refusal) from None
        except KvorumError as error:
            pass_on(error)
            self._soon(self.give_up)
            is_token_late = error._passing and self._loop.time() < self._end  # noqa: SLF001 - of this package
            if problem is None and not is_token_late:
                raise


class Holding:
    """
    The block of a lease or a lock that belongs to no task, so that any task or thread can begin and end it.

    Args:
        take: Gets the lease, on the loop; if it fails it leaves nothing behind.
        take_at_once: Tries that `inline` first.
        leave: Undoes what that try has done.
    """

    def __init__(
        self,
        take: Callable[[], Awaitable[Renewal]],
        take_at_once: Callable[[], Awaitable[Renewal | None]] | None = None,
        leave: Callable[[], asyncio.Task[None] | None] = lambda: None,
    ) -> None:
        self._take = take
        self._take_at_once = take_at_once
        self._leave = leave
        self._lease: Renewal | None = None
        self._busy: asyncio.Task[object] | None = None
        """The last one that has taken or revoked the lease."""
        self._given_up = False

    async def begin(self) -> None:
        """Wait until the block has begun."""
        if here.host is not None and self._take_at_once is not None and (lease := await self._take_at_once()):
            self._lease = lease
            lease.begin()
        else:
            await on_loop(self._begin_on_loop())

    async def _begin_on_loop(self) -> None:
        if not self._given_up:
            self._busy = asyncio.current_task()
            self._lease = await self._take()
            self._lease.begin()
        if self._given_up:
            self.give_up()

    def give_up(self) -> None:
        """End it in the background, also if it has yet to begin: whoever waited for that was interrupted."""
        self._given_up = True
        lease, self._lease = self._lease, None
        if lease is not None:
            self._busy = lease.give_up()
        elif self._busy is None:
            self._busy = self._leave()

    async def given_up(self, within_s: float) -> None:
        """Wait until it is out of the queue: the program may close the database next."""
        if self._busy is not None:
            await asyncio.wait((self._busy,), timeout=within_s)

    async def finish(self) -> None:
        """End the block; raises LeaseLostError if it was lost before."""
        assert self._lease is not None
        await self._lease.end()


def _lost(text: str) -> LeaseLostError:
    """The error that ends a block. It says nothing about the block's writes: one may even be under way still."""
    problem = LeaseLostError(text)
    problem.outcome_known = False
    return problem
