"""
The reads of one transaction: their version, what they have covered, and whether a quorum has vouched for them.

The first read has a quorum confirm that the moment is the present. A commit that checks all reads proves as much. So a
function whose last runs ended with such a commit reads from the leader alone, which may have been deposed. If the
function then writes nothing, raises, or makes a read that no commit checks, `Reader.confirm` makes up for that.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Any, Final, Literal

from kvorum_client._base.inline import the_loop
from kvorum_client._base.interrupts import pass_on
from kvorum_client._calls.batches import look_up
from kvorum_client._calls.watch import watch_request
from kvorum_client._transactions.memory import BYTES_MAX, RECALLS_MIN, RECALLS_PER_KEY, UNREAD, Memory, size_of
from kvorum_client._transactions.overlay import DEFAULT_FAMILY, ConflictSet, family_name
from kvorum_client.errors import ConflictError, KvorumError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from kvorum_client._calls.calls import Caller
    from kvorum_client._transactions.contention import Contender
    from kvorum_client._transactions.memory import Page, Values
    from kvorum_client._transactions.overlay import PageRequest, Read

type OnRead = Callable[[Literal["wait", "resume"]], None]
type OnFailure = Callable[[KvorumError], Awaitable[bool]]

WATCH_RANGES_MAX: Final = 100
"""Ranges about whose changes a node can be asked at once."""

FIND_CONFLICT_S: Final = 1.0
"""How long to look for the key of a conflict that is reported."""

FIRST_READS_MAX: Final = 8
"""Reads remembered to find out what a transaction collides on."""

_OF_THE_NEWEST: Final = {
    "snapshotGet": "get",
    "snapshotGetRange": "getRange",
    "getMany": "getMany",
    "getKeys": "getKeys",
}
"""For each method that reads at a version, the one that reads the same of the newest state."""


class Reader:
    """Makes a transaction's reads from the cluster, at one version. It knows nothing of the transaction's writes."""

    def __init__(self, caller: Caller, timeout_s: float | None, contender: Contender | None) -> None:
        self._caller, self._timeout_s, self._contender = caller, timeout_s, contender
        self.version: int | None = None
        self.conflicts = ConflictSet()
        self.first_reads: list[Read] = []
        self.failure: KvorumError | None = None
        """Why the transaction cannot commit any more, or did not."""
        self.on_read: OnRead | None = None
        self.on_failure: OnFailure | None = None
        self.asking: set[object] = set()
        """Reads whose answer has not come yet."""
        self._all_read: asyncio.Future[None] | None = None
        """Set while the commit waits for them."""
        self._skips_quorum = False
        """Whether the first read may ask the leader alone."""
        self.is_unconfirmed = False
        """Whether it did, and neither a quorum nor the commit has vouched for the reads since."""
        self._is_outdated = self._has_unchecked_reads = False
        self._memory: Memory | None = None
        self._recalls_left = 0
        self.wants_ttls = False
        """Whether reads of the default family also fetch TTLs, where a request can."""

    async def fix_version(self) -> int:
        """Return the read version; ask for one if there is none yet."""
        if self.version is None:
            # Two reads may start at once; the first answer counts for both.
            # Safety: the node's own level may be `local`, and no commit checks a transaction that only reads.
            reply = await self.ask("getReadVersion", {"consistency": "read_index", "with_history": True})
            self._caller.nodes.note_history(reply.history)
            if self.version is None:
                self.version = int(reply.read_version)
                self._caller.news += 1
        return self.version

    async def read(self, method: str, fields: dict[str, object], family: str | None = None) -> Any:
        """Do `ask` at the read version. The first read asks for the newest state; its reply brings that version."""
        if self.version is None:
            skips = self._skips_quorum and self.on_failure is None  # a job's handler must not run twice for this
            level = "leader" if skips else "read_index"
            reply = await self.ask(_OF_THE_NEWEST[method], fields | {"consistency": level}, family)
            if reply is not None:
                self._adopt(reply.read_version, unconfirmed=skips)
                # Safety: of reads that began at once, those that show another moment than the first answer ask again.
                if reply.read_version == self.version:
                    return reply
        return await self.ask(method, fields | {"read_version": await self.fix_version()}, family)

    def _adopt(self, version: int, *, unconfirmed: bool) -> None:
        # Safety: an unchecked read may have begun while the first read was under way.
        if self.version is None and not (unconfirmed and self._has_unchecked_reads):
            self.is_unconfirmed, self.version = unconfirmed, version

    async def ask(self, method: str, fields: dict[str, object], family: str | None = None) -> Any:
        """Make a call that reads; None if the family did not exist at the read version. A failure is remembered."""
        if self.on_read is not None:
            self.on_read("wait")
        read = object()
        try:
            self.asking.add(read)
            while True:
                try:
                    reply = await self._caller.call(method, fields, timeout_s=self._timeout_s)
                    break
                except KvorumError as problem:
                    if self.on_failure is None or not await self.on_failure(problem):
                        raise
            self.asking.discard(read)  # inside the `try` too, since a signal's handler may raise at any line
        except KvorumError as problem:
            if means_unknown_family(problem, family):
                return None
            self.failure = self.failure or problem
            raise
        finally:
            self.asking.discard(read)
            if not self.asking and self._all_read is not None and not self._all_read.done():
                self._all_read.set_result(None)
            if self.on_read is not None:
                self.on_read("resume")
        return reply

    async def stored(self, key: bytes, family: str | None) -> bytes | None:
        """The value of a key at the read version."""
        if (value := self._for_a_read().values[family_name(family)].get(key, UNREAD)) is UNREAD:
            reply = await self.read("snapshotGet", {"key": key, "column_family": family}, family)
            value = reply.value if reply is not None and reply.found else None
            self._remember(family, {key: value})
        return value

    async def stored_many(self, keys: list[bytes], family: str | None, *, keys_only: bool) -> Values:
        """The values of some keys at the read version. With ``keys_only`` they may be empty."""
        known = self._for_a_read().recall(family_name(family), keys, keys_only=keys_only)
        if not (asked := [key for key in keys if key not in known]):
            return known
        with_ttl = self.wants_ttls and not family
        fields = {"column_family": family, "keys_only": keys_only, "with_ttl": with_ttl}
        results = await look_up(self.read, asked, fields)
        values = dict(zip(asked, _values_found(results, keys_only=keys_only), strict=True))
        ttls = {key: each.ttl_ms for key, each in zip(asked, results, strict=True) if each.found} if with_ttl else None
        self._remember(family, values, ttls)
        return known | values

    async def stored_page(self, asked: PageRequest, family: str | None, *, reverse: bool, keys_only: bool) -> Page:
        """A part of a range at the read version. With ``keys_only`` its values are empty."""
        if page := self._for_a_read().pages.get(request := (asked, family, reverse, keys_only)):
            return page
        reply = await self._ask_for_page(asked, family, reverse=reverse, keys_only=keys_only)
        if reply is None:
            return {}, None
        values: dict[bytes, bytes]
        if keys_only:
            values = dict.fromkeys(reply.keys, UNREAD)
            known = self._recent().recall(family_name(family), values, keys_only=False)
            memory = self._remember(family, values | known)
        else:
            values = {pair.key: pair.value for pair in reply.key_values}
            memory = self._remember(family, values, _ttls_in_page(reply))
        page = values, reply.next_key if reply.has_more else None
        if memory is not None:
            memory.pages[request] = page
            memory.room -= len(asked.begin) + len(asked.end)
        return page

    def _ask_for_page(
        self, asked: PageRequest, family: str | None, *, reverse: bool, keys_only: bool
    ) -> Awaitable[Any]:
        fields: dict[str, object] = {"begin_key": asked.begin, "end_key": asked.end, "limit": asked.limit}
        fields |= {"reverse": reverse or None, "column_family": family}
        if self.wants_ttls and not (family or keys_only or self.version is None):  # getRange has no such field
            fields["with_lifetimes"] = True
        return self.read("getKeys" if keys_only else "snapshotGetRange", fields, family)

    def known_ttl(self, key: bytes) -> float | None:
        """See `Memory.ttl`."""
        return self._recent().ttl(key, the_loop().time())

    def _for_a_read(self) -> Memory:
        self._recalls_left -= 1
        return self._recent() if self._recalls_left >= 0 else Memory(0)

    def _recent(self, room: int = 0) -> Memory:
        now = the_loop().time()
        if (memory := self._memory) is None or now > memory.ends_at or room > memory.room:
            memory = self._memory = Memory(now)
        return memory

    def _remember(
        self, family: str | None, values: Mapping[bytes, bytes | None], ttls: dict[bytes, int | None] | None = None
    ) -> Memory | None:
        self._recalls_left = max(self._recalls_left, RECALLS_MIN + RECALLS_PER_KEY * len(values))
        if (size := size_of(values)) > BYTES_MAX:
            return None
        memory = self._recent(size)
        memory.room -= size
        memory.values[family_name(family)].update(values)
        if ttls:
            now = the_loop().time()
            memory.ttls |= {key: (left_ms, now) for key, left_ms in ttls.items()}
        return memory

    async def begin_read(self, read: Read) -> None:
        """Note what the transaction depends on; the first of it may have to wait for others of this client."""
        if self._contender is not None and len(self.first_reads) < FIRST_READS_MAX:
            self.first_reads.append(read)
            if self.version is None:
                await self._contender.before_read(read, self.on_read)

    async def await_answers(self) -> None:
        """Wait until no read is under way."""
        while self.asking:
            self._all_read = asyncio.get_running_loop().create_future()
            await self._all_read

    # --- reads without a quorum ---------------------------------------------------------------------------------------

    def runs(self, function: object, *, may_skip_quorum: bool) -> None:
        """Decide by the habit of a function whether its first read skips the quorum."""
        assert self._contender is not None, "it is one of `Attempts`"
        is_doubted = self._contender.runs(function).doubt or self._contender.conflicts
        self._skips_quorum = may_skip_quorum and not is_doubted and len(self._caller.nodes.topology.members) > 1

    def note_outcome(self, *, has_committed: bool) -> None:
        """Add the end of the last attempt to that habit."""
        if self._contender is not None and self.version is not None:
            # On a contended key, a quicker first read would let the winner win again and again.
            is_plain = has_committed and not (self._has_unchecked_reads or self._contender.conflicts)
            self._contender.habit.note_run(is_plain=is_plain)
            if has_committed:
                self._contender.won(self.first_reads)

    async def before_unchecked_read(self) -> None:
        """From now on, only a version that a quorum has confirmed will do."""
        self._skips_quorum, self._has_unchecked_reads = False, True
        await self.confirm()

    async def confirm(self) -> None:
        """Move on to a version that a quorum has confirmed; raises ConflictError unless the reads hold there too."""
        if not self.is_unconfirmed:
            return
        reply = await self.ask("getReadVersion", {"consistency": "read_index"})
        newest = int(reply.read_version)
        # Safety: no watch tells of a key that has expired and is not deleted yet.
        if (reply.backlog_version or 0) > (self.version or 0):
            self._settle(newest, holds=False)
        else:
            self._settle(newest, holds=newest == self.version or await self._is_unchanged_until(newest))

    def _settle(self, version: int, *, holds: bool) -> None:
        if not self.is_unconfirmed:  # another task was quicker
            return
        if not holds:
            problem = ConflictError("what this transaction has read may have been written since; start it again")
            self._is_outdated, self.failure = True, self.failure or problem
            raise problem
        if version != self.version:  # a page may reach beyond the conflict set
            self._memory = None
        self.version, self.is_unconfirmed = version, False
        self._caller.news += 1

    async def _is_unchanged_until(self, version: int) -> bool:
        spans = self._spans()
        reply = await self._first_change(spans) if len(spans) <= WATCH_RANGES_MAX else None
        if self.asking or spans != self._spans():  # another task has read meanwhile, at the old version
            return False
        return reply is not None and not reply.events and reply.resume_version >= version

    async def was_outdated(self, problem: BaseException) -> bool:
        """Whether the error of an attempt without a known commit may be due to outdated reads."""
        failure = self.failure
        if failure is not None and not failure.outcome_known:
            return False
        if failure is None or not failure.transient:
            with contextlib.suppress(ConflictError):
                await self.confirm()
        elif not (isinstance(problem, KvorumError) and problem.transient):
            # The function has caught the failure, and may have judged by its earlier reads.
            self._is_outdated |= self.is_unconfirmed
        return self._is_outdated

    # --- what has changed since ---------------------------------------------------------------------------------------

    async def find_conflict(self) -> bytes | None:
        """The first key of the conflict set that a watch reports as changed."""
        reply = await self._first_change(self._spans()[:WATCH_RANGES_MAX])
        events = () if reply is None else reply.events or ()
        key: bytes | None = next((event.key for event in events if event.type != "clear"), None)
        return key

    def _spans(self) -> list[Read]:
        keys, ranges = self.conflicts.normalised()
        return [(DEFAULT_FAMILY, key, key + b"\x00") for key in keys] + ranges

    async def _first_change(self, spans: list[Read]) -> Any:
        """A watch's reply with the first commit to them since the read version; None if there is no reply soon."""
        fields = watch_request([(begin, end, family) for family, begin, end in spans], self.version, 0, limit=1)
        try:
            return await self._caller.call("watch", fields, timeout_s=FIND_CONFLICT_S)
        except KvorumError as problem:
            pass_on(problem)
            return None


def _values_found(results: list[Any], *, keys_only: bool) -> list[bytes | None]:
    return [(UNREAD if keys_only else each.value or b"") if each.found else None for each in results]


def _ttls_in_page(reply: Any) -> dict[bytes, int | None] | None:
    if (lifetimes := getattr(reply, "lifetimes", None)) is None:
        return None
    left_ms = {each.index: each.ttl_ms for each in lifetimes}
    return {pair.key: left_ms.get(index) for index, pair in enumerate(reply.key_values)}


def means_unknown_family(problem: KvorumError, family: str | None) -> bool:
    """
    Tell a family that did not exist at the read version, which is simply empty, from a request that is wrong.

    The contract answers both with INVALID_ARGUMENT; a name of legal length in a read at a version that the server gave
    leaves only the former.
    """
    return problem.code == "INVALID_ARGUMENT" and bool(family)
