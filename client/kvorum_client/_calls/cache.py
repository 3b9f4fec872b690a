"""
The calls of the memory cache, on bytes (docs/contract.md section 3.10). Any thread may make them.

These rules keep the cache from giving a program an older value than the program knows of:

- A write keeps its identity in all attempts. If it may have been done, and the leader cannot know, it is dropped.
- Each write names the writes that were given up before it, and the leader excludes those.
- After an answer from another node, the next read has a quorum confirm the leader. That node may know a newer one.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base.inline import here, on_loop, the_loop
from kvorum_client._calls.cache_templates import Get, Write, Written
from kvorum_client._calls.calls import Sent, TrackedWrite
from kvorum_client._calls.sessions import Sessions
from kvorum_client.errors import OutcomeUnknownError, UnavailableError
from kvorum_idl.cache import ABANDONED_MAX, EPOCH_S_MIN, EPOCHS_APART

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Sequence

    from kvorum_client._calls.cache_templates import Change, Requests
    from kvorum_client._calls.direct import DirectCaller

    type Run = Callable[[Coroutine[Any, Any, Any]], Any]
    """Runs a coroutine for a blocking caller."""

EPOCHS_MAX: Final = 5
"""How many leaders one write may meet."""

QUICK_BYTES_MAX: Final = 256 * 1024
"""A write with larger values is left to the event loop, which knows how long to wait for an upload."""

_COUNTED_ONCE: Final = frozenset({"ADD", "REPLACE", "INCREMENT", "INCREMENT_OR_ADD"})
"""The types of writes that must not be reported as dropped while the present leader may hold their effect."""
_REMOVALS: Final = frozenset({"DELETE", "CLEAR"})
"""These must reach the present leader, whatever an earlier one has done. At worst that costs a miss."""
_WITNESSED: Final = frozenset({"SET", "DELETE"})
"""For these, the leader takes the client's witnesses instead of its own round."""
_FORGOTTEN: Final = "this write to the cache took so long that the leader may have done it, and forgotten that"
_STRICT_LEVELS: Final = frozenset({"read_index", "linearizable", "strong"})


def _is_in_doubt(write: TrackedWrite) -> bool:
    """Whether a write may have stored something. No leader has the epoch 0, so none has done a write that names it."""
    return write.may_be_done and write["epoch"] != 0 and write["type"] not in _REMOVALS


def _is_in_finalizer() -> bool:
    """Whether the caller has interrupted the event loop, and so cannot wait for it."""
    return here.host is not None and here.host.spare is not None


class CacheCalls:
    """Makes one client's reads and writes of the memory cache, and keeps them from giving outdated values."""

    def __init__(self, caller: DirectCaller, consistency: str | None, new_client_id: Callable[[], bytes]) -> None:
        self._caller = caller
        self._is_strict = (consistency or "").lower() in _STRICT_LEVELS
        self._lanes = Sessions(new_client_id)
        self._epoch = 0
        self._abandoned: dict[bytes, None] = {}
        """The identities of writes that may still take effect."""
        self._tasks_writing = 0
        """How many writes are under way on the event loop."""
        self._confirmed_switches = -1
        """The caller's `Informants.switches` before the latest read that a quorum has confirmed."""

    def try_get(self, requests: Requests, keys: Sequence[bytes]) -> list[bytes | None] | None:
        """Read keys in a blocking caller's thread, with the result of `Get`. None asks for `read`."""
        informants = self._caller.informants
        switches = informants.switches
        if self._is_strict or switches != self._confirmed_switches:
            return None
        found: list[bytes | None] | None = self._caller.try_here(Get, requests.get(keys))
        return found if informants.switches == switches else None  # another thread may have led this call elsewhere

    def try_write(self, requests: Requests, change: Change, run: Run) -> Any:
        """
        The same for a write, with the result of `write`. None says that nothing was sent.

        After a late or unusual reply, the write is finished with ``run``.
        """
        epoch = self._epoch
        if self._abandoned or not epoch or sum(map(len, change.values)) > QUICK_BYTES_MAX:
            return None
        lane, request_id = self._lanes.borrow()
        try:
            body = requests.write(change, epoch, lane.client_id, request_id)
            result = self._caller.try_here(Write, body, takes_witnesses=change.type in _WITNESSED)
            if not isinstance(result, Sent):
                return result
            identity = {"client_id": lane.client_id, "request_id": request_id}
            try:
                return run(self._in_the_epoch(requests.fields | change._asdict() | identity, epoch, result))
            finally:
                result.line.drop()  # unless the loop has taken it back
        except BaseException:
            self._abandon(lane.client_id, request_id)
            raise
        finally:
            self._lanes.give_back(lane)

    async def read(self, method: str, fields: dict[str, object]) -> Any:
        """Make a call of cacheGet or cacheKeys."""
        informants = self._caller.informants
        switches = informants.switches
        if switches == self._confirmed_switches and not self._is_strict:
            reply = await self._call(method, fields)
            if informants.switches == switches:
                return reply
            switches = informants.switches
        reply = await self._call(method, fields | {"consistency": "read_index"})
        self._confirmed_switches = switches
        return reply

    async def write(self, fields: dict[str, object]) -> Any:
        """Make a call of cacheWrite, which takes effect once at most."""
        if here.host is not None:
            return await self._write_after_abandoned(fields)
        if self._tasks_writing:
            await asyncio.sleep(0)  # a task that was cancelled notes its write only in the next turn of the loop
        self._tasks_writing += 1
        try:
            return await self._write_after_abandoned(fields)
        finally:
            self._tasks_writing -= 1

    async def _write_after_abandoned(self, fields: dict[str, object]) -> Any:
        abandoned = [*self._abandoned]
        while len(abandoned) > ABANDONED_MAX:
            nothing: dict[str, object] = {"cache": fields["cache"], "type": "DELETE", "keys": []}
            await self._write(nothing, abandoned[:ABANDONED_MAX])
            del abandoned[:ABANDONED_MAX]
        return await self._write(fields, abandoned)

    async def _write(self, fields: dict[str, object], abandoned: list[bytes]) -> Any:
        lane, request_id = self._lanes.borrow()
        identity = {"client_id": lane.client_id, "request_id": request_id, "abandoned": b"".join(abandoned) or None}
        try:
            reply = await self._in_the_epoch(fields | identity, self._epoch)
        except BaseException:
            self._abandon(lane.client_id, request_id)
            raise
        finally:
            self._lanes.give_back(lane)
        for excluded in abandoned:
            self._abandoned.pop(excluded, None)
        return reply

    def _abandon(self, client_id: bytes, request_id: int) -> None:
        """To exclude a write is to exclude the earlier ones of its client id. So an outage adds one for each thread."""
        self._abandoned[client_id + request_id.to_bytes(8)] = None
        if request_id:
            self._abandoned.pop(client_id + (request_id - 1).to_bytes(8), None)

    async def _in_the_epoch(self, fields: dict[str, Any], epoch: int, sent: Sent | None = None) -> Any:
        """Send a write until it names an epoch that the leader knows. Its first attempt may have been ``sent``."""
        clock = the_loop().time
        began = clock() if sent is None else sent.at
        for _ in range(EPOCHS_MAX):
            write = TrackedWrite(fields, epoch=epoch)
            if sent is None:
                reply = await self._call("cacheWrite", write, retry_unknown=True, fenced=False)
            else:
                reply = await self._caller.finish_write("cacheWrite", write, sent)
            if reply.new_epoch is None:
                return reply
            self._epoch = reply.new_epoch
            is_same_leadership = abs(reply.new_epoch - epoch) < EPOCHS_APART
            would_remember = is_same_leadership and clock() - began < EPOCH_S_MIN
            if _is_in_doubt(write) and not would_remember:
                if is_same_leadership and fields["type"] in _COUNTED_ONCE:
                    raise OutcomeUnknownError(_FORGOTTEN)
                return await self._drop(fields)
            epoch, sent = reply.new_epoch, None
        text = f"the cache has had {EPOCHS_MAX} leaders during one write"
        raise UnavailableError(text)

    async def _drop(self, fields: dict[str, Any]) -> Written:
        """
        End a write that others may have seen and undone already, without storing anything.

        A delete excludes its late copies. For a set, the delete also removes the values that the set was to replace.
        """
        self._abandon(fields["client_id"], fields["request_id"])
        keys = fields["keys"] if fields["type"] == "SET" else []
        await self._write_after_abandoned(
            {"cache": fields["cache"], "type": "DELETE", "keys": keys, "now_ms": fields.get("now_ms")}
        )
        number = fields["delta"] if fields["type"] == "INCREMENT_OR_ADD" else None
        return Written(dropped=range(len(fields["keys"])), number=number)

    async def _call(self, method: str, fields: dict[str, object], **options: bool) -> Any:
        if not self._caller.nodes.topology.wants_leader and not _is_in_finalizer():
            await on_loop(self._seek_leader())
        return await self._caller.call(method, fields, **options)

    async def _seek_leader(self) -> None:
        """A follower forwards each call, so the leader's own address is worth a connection."""
        self._caller.seek_leader()
