"""
The calls of blocking callers: the first attempt is made in the caller's thread, on a `Line`.

Only a plain success ends there. Everything else goes on in `Caller`, with the same request and the same identity.
"""

from __future__ import annotations

import asyncio
import math
import os
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base.inline import here
from kvorum_client._base.retry import Retry, rule_of
from kvorum_client._calls._writers import for_this_thread
from kvorum_client._calls.calls import NOTHING_NEW, THROTTLED, UNSEEN, Caller, Sent, is_plain_success, server_ms
from kvorum_client._calls.pages import RANGE_READS, whole_page
from kvorum_client._calls.prepared import END, string, u32
from kvorum_client._calls.witnesses import Witnesses
from kvorum_client._connections.connection import LARGE_BYTES
from kvorum_client._connections.line import PATIENCE_S
from kvorum_client.errors import OutcomeUnknownError, OverloadedError
from kvorum_idl.clock import monotonic
from kvorum_idl.methods import CallKind

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from kvorum_client._base.inline import Host
    from kvorum_client._calls.cache_templates import Template
    from kvorum_client._calls.calls import TrackedWrite
    from kvorum_client._calls.sessions import Lane
    from kvorum_client._connections.line import Line, ReplyReader
    from kvorum_client._connections.pool import NodePool

_ON_LOOP: Final = (CallKind.RENEWAL, CallKind.LOCAL)
_AT_LEADER: Final = (CallKind.WRITE, CallKind.CACHE)
_WITNESSED: Final = frozenset({"get", "getMany", "getRange", "getKeys"})
_WITNESSES_FIELD: Final = 56

_LATE_PAUSE_S: Final = 1.0
"""After a failed read, `DirectCaller.try_here` sends nothing for so long: a busy node must not get each read twice."""


def _needs_round(fields: dict[str, object]) -> bool:
    return fields.get("consistency") in {None, "read_index"} and fields.get("read_version") is None


def _did_nothing(reply: Any) -> bool:
    """Whether a node has said that it has not done a write of the cache. That needs no witness."""
    if reply is None:
        return False
    return reply.new_epoch is not None if reply.success else rule_of(reply.error_code).write is not Retry.UNKNOWN


class DirectCaller(Caller):
    """A caller that also serves coroutines which run `inline`."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        options |= {"observer": None, "on_wait": None}
        self._make_spare = partial(Caller, *arguments, **options)
        self._spare: Caller | None = None
        """Makes the requests of finalizers that have interrupted the loop, on another one."""
        self.holds_up_node: Callable[[], bool] | None = None
        """Tells whether the node runs in this process and cannot answer while the calling thread waits."""
        self._process = os.getpid()  # servers written in C fork without telling Python
        self._tries_again_at = -math.inf
        if self.sessions is not None:  # without them no line is lent
            self._borrow = self.sessions.borrow
            self._give_back = self.sessions.give_back

    def _open(self) -> None:
        super()._open()
        self._witnesses = Witnesses(self.nodes, may_dial=self.settings.dial_witnesses)

    def call(self, name: str, fields: dict[str, object], **options: Any) -> Coroutine[Any, Any, Any]:
        """See `Caller.call`."""
        if here.host is None:
            return super().call(name, fields, **options)
        if name in RANGE_READS and "partial" not in fields:
            return whole_page(partial(self._call_here, here.host, options=options), name, fields)
        return self._call_here(here.host, name, fields, options)

    async def _call_here(self, host: Host, name: str, fields: dict[str, object], options: dict[str, Any]) -> Any:
        self.check_process()
        if self.holds_up_node is not None and self.holds_up_node():
            raise self._refusal(host, name, fields, options)
        if host.spare is not None:
            return host.spare.call(self.call_on_spare(name, fields, options))
        now = monotonic()
        pool = self._pool_here(name, options, now)
        if pool is None or (line := pool.lines.take()) is None:
            call = partial(self._call_and_lend, host, name, fields, options)
            return host.call(for_this_thread(call) if self._throttle.refusal else call())
        return self._call_on_line(host, name, fields, options, pool=pool, line=line, now=now)

    def _pool_here(self, name: str, options: dict[str, Any], now: float) -> NodePool | None:
        """The node that this thread can ask by itself; None if the call needs the loop."""
        kind, timeout_s = self._methods[name][1], options.get("timeout_s")
        if timeout_s is None:
            timeout_s = self.settings.timeout_s
        if type(timeout_s) not in {int, float} or timeout_s < PATIENCE_S or kind in _ON_LOOP:
            return None
        if self._starts.pending or self.fence.abandoned or self._throttle.refusal:
            return None
        at_leader = kind in _AT_LEADER or (self._reads_at_leader and options.get("prefer_leader", True))
        return self.nodes.ready(now, prefer_leader=at_leader)

    def _call_on_line(
        self,
        host: Host,
        name: str,
        fields: dict[str, object],
        options: dict[str, Any],
        *,
        pool: NodePool,
        line: Line,
        now: float,
    ) -> Any:
        """Begin a call on a line that this thread has taken. The line is given back, handed to the loop, or dropped."""
        held, identity = [line], None
        try:
            connection = line.connection
            may_lag = connection.starts != self._starts.count and self._starts.may_lag(connection, fields)
            if may_lag or not connection.is_known() or not line.is_quiet():
                return host.call(self._call_and_lend(host, name, fields, options, line))
            if self._methods[name][1] is CallKind.WRITE and "client_id" not in fields:
                identity = self._borrow()
                fields = fields | {"client_id": identity[0].client_id, "request_id": identity[1]}
            return self._exchange(host, name, fields, options, pool=pool, held=held, now=now)
        except BaseException as problem:
            self._give_up(held, identity, problem)
            raise
        finally:
            if identity is not None:
                self._give_back(identity[0])

    def _give_up(self, held: list[Line], identity: tuple[Lane, int] | None, problem: BaseException) -> None:
        if identity is not None:
            self.fence.note(identity[0].client_id, identity[1], problem)
        for line in held:
            line.drop()

    def _exchange(
        self,
        host: Host,
        name: str,
        fields: dict[str, object],
        options: dict[str, Any],
        *,
        pool: NodePool,
        held: list[Line],
        now: float,
    ) -> Any:
        """Send a request on the line in ``held``. The line is taken out once it is free for other threads."""
        (line,) = held
        method, kind = self._methods[name]
        timeout_s = options.get("timeout_s") or self.settings.timeout_s
        sequence, budget = line.connection.next_sequence(), min(timeout_s, self.settings.attempt_timeout_s)
        request = method.encode(method.request(fields | {"deadline_ms": server_ms(budget)}), sequence)
        if len(request) > LARGE_BYTES:  # the loop knows how long to wait for an upload
            reply, unsent, is_void = None, request, False
        elif name in _WITNESSED and _needs_round(fields):
            reply, is_void = self._exchange_witnessed(pool, line, method, sequence, request, now)
            unsent = None
        else:
            reply, unsent, is_void = line.exchange(method, sequence, request), None, False
        if reply is None or not is_plain_success(reply):
            sent = Sent(pool, line, sequence, now, budget, unsent, is_void)
            at_leader = kind is CallKind.WRITE or options.get("prefer_leader", True)
            reply = host.call(self._go_on(host, name, fields, sent, now + timeout_s, at_leader=at_leader))
        else:
            line.connection.heard_at = answered = monotonic()
            pool.address.answered(now, answered, read=kind is not CallKind.WRITE)
            if line.connection.node_id != self.informants.latest:
                self.informants.switch_to(line.connection.node_id)
            held.clear()  # another thread may have the line before this one is interrupted
            pool.lines.give_back(line)
        if name not in NOTHING_NEW:
            self.news += 1
        return reply

    def _exchange_witnessed(
        self, pool: NodePool, line: Line, method: ReplyReader, sequence: int, request: bytes, now: float
    ) -> tuple[Any, bool]:
        """`Line.exchange` for a request that needs a quorum round. Also gives `Sent.is_void`."""
        own_round = self._witnesses.round_for(pool, now)
        if own_round is None:
            reply = line.exchange(method, sequence, request)
            if reply is not None and self.settings.witnesses:
                self._witnesses.missed(line, now)
            return reply, False
        try:
            request = request.removesuffix(END) + string(_WITNESSES_FIELD, own_round.marks) + END
            reply = line.exchange(method, sequence, request, own_round.ask)
            return (reply, False) if own_round.confirms() else (None, True)
        except BaseException:
            own_round.drop()
            raise

    def try_here(self, template: type[Template], body: bytes, *, takes_witnesses: bool = False) -> Any:
        """
        Send a prepared call of the cache from this thread, to the node that has answered last.

        Gives its result, or None if the call can begin anew. A write that was sent and lacks the usual reply gives its
        attempt instead, for `finish_write`.
        """
        now = monotonic()
        pool = self.nodes.ready(now, prefer_leader=True) if now >= self._tries_again_at else None
        if pool is None or self._process != os.getpid() or (line := pool.lines.take()) is None:
            return None
        held = [line]
        try:
            return self._try_on_line(template, body, pool, held, now, takes_witnesses=takes_witnesses)
        except BaseException:
            for each in held:
                each.drop()
            raise

    def _try_on_line(
        self,
        template: type[Template],
        body: bytes,
        pool: NodePool,
        held: list[Line],
        now: float,
        *,
        takes_witnesses: bool,
    ) -> Any:
        (line,) = held
        connection, result = line.connection, None
        if connection.node_id == self.informants.latest and connection.is_known() and line.is_quiet():
            sequence = connection.next_sequence()
            request = b"".join((template.head, u32(sequence), body, END))
            if takes_witnesses:
                result, is_void = self._exchange_witnessed(pool, line, template, sequence, request, now)
            else:
                result, is_void = line.exchange(template, sequence, request), False
            if result is None:
                budget = min(self.settings.timeout_s, self.settings.attempt_timeout_s)
                sent = Sent(pool, line, sequence, now, budget, is_void=is_void)
                if template.is_write:
                    return sent
                self._tries_again_at = now + _LATE_PAUSE_S
                line.loop.call_soon_threadsafe(sent.discard, self._methods[template.name][0])
                held.clear()
                return None
            connection.heard_at = answered = monotonic()
            pool.address.answered(now, answered, read=False)
        held.clear()
        pool.lines.give_back(line)
        return result

    async def finish_write(self, name: str, fields: TrackedWrite, sent: Sent) -> Any:
        """Go on with a write that `try_here` has sent. The fields must say what the prepared bytes said."""
        host = here.host
        if host is None or host.spare is not None or (self.holds_up_node is not None and self.holds_up_node()):
            sent.line.drop()  # this caller cannot wait for the line's loop
            fields.may_be_done = True
            return await self.call(name, fields, retry_unknown=True, fenced=False)
        if not _did_nothing(self._methods[name][0].take(bytes(sent.line.received), sent.sequence)):
            fields.may_be_done = sent.is_void
        return host.call(self._go_on(host, name, fields, sent, sent.at + self.settings.timeout_s, at_leader=True))

    def _refusal(self, host: Host, name: str, fields: dict[str, object], options: dict[str, Any]) -> Exception:
        """The error for a finalizer in a thread of the node. A write is made all the same, but no lease taken."""
        text = "the garbage collector runs this finalizer in a thread of the database, which cannot answer meanwhile"
        if self._methods[name][1] is not CallKind.WRITE or name == "grantLease":
            return RuntimeError(text)
        asyncio.run_coroutine_threadsafe(super().call(name, fields, **options), host.loop)
        return OutcomeUnknownError(f"{text}; the write goes on in the background")

    async def call_on_spare(self, name: str, fields: dict[str, object], options: dict[str, Any]) -> Any:
        spare = self._spare = self._spare or self._make_spare()
        spare.fence.abandoned = self.fence.abandoned
        if self._closed:
            await spare.close()
        else:
            spare.nodes.take_from(self.nodes)
        try:
            return await spare.call(name, fields, **options)
        finally:
            self.news += 1

    def _abort(self) -> list[asyncio.Future[Any]]:
        if self._spare is not None:
            self._spare.abandon()
        return super()._abort()

    async def _call_and_lend(
        self, host: Host, name: str, fields: dict[str, object], options: dict[str, Any], unfit: Line | None = None
    ) -> Any:
        """Make a whole call on the loop."""
        if unfit is not None:
            unfit.end(idle=True)
        try:
            return await super().call(name, fields, **options)
        finally:
            self._lend(host)

    async def _go_on(
        self, host: Host, name: str, fields: dict[str, object], sent: Sent, end: float, *, at_leader: bool
    ) -> Any:
        """Finish a call on the loop."""
        method, kind = self._methods[name]
        deadline = self._begin(math.inf)
        deadline.begun, deadline.at = sent.at, end
        if sent.is_void:
            sent.discard(method)
        begun = None if sent.is_void else sent
        try:
            return await self._call(
                method, kind, fields, deadline, UNSEEN, prefer_leader=at_leader, repeatable=True, sent=begun
            )
        except OverloadedError as refusal:
            if name not in THROTTLED:
                raise
            self._throttle.refused(refusal, sent.at)
            return await self._throttled(
                name, fields, deadline, UNSEEN, prefer_leader=True, retry_unknown=True, fenced=True
            )
        finally:
            self._lend(host)

    def _lend(self, host: Host) -> None:
        """Have a line ready for the next call. An observer is told on the loop alone."""
        if host.selector is not None and self._observer is None and self._waiting is None and self.sessions:
            for pool in self.nodes.pools.values():
                pool.lend(host.selector)
            self._witnesses.selector = host.selector
            self._witnesses.lend()
