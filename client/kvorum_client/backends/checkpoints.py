"""
What `langgraph.KvorumSaver` stores, and its logic for both faces.

==========================================================  ======================================================
``("checkpoint", thread, namespace, id)``                   its parent's id, itself without values, its metadata
``("channel", thread, namespace, channel, version)``        a value, which checkpoints share until it changes
``("write", thread, namespace, id, task, index)``           what a task has written since that checkpoint: all up
                                                            to this index, or one special write if it is negative
``("late", thread, namespace, greatest id, n, id)``         this checkpoint was the n-th after one with a greater id
==========================================================  ======================================================

Commits decide the order of checkpoints. It is that of their ids, which come from the writers' clocks, except for those
that are noted as late.

A run begins by reading the latest checkpoint. Its writes for greater ids then need no read: each commits only if
nothing that it would have read has changed since. Otherwise it reads, and commits again.
"""

from __future__ import annotations

import itertools
import json
import math
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from langgraph.checkpoint.base import WRITES_IDX_MAP, CheckpointTuple, get_checkpoint_id, get_checkpoint_metadata

from kvorum_client.backends.values import Head, between
from kvorum_client.toolkit import monotonic

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Collection, Iterable, Mapping, Sequence

    from langchain_core.runnables import RunnableConfig
    from langgraph.checkpoint.base import ChannelVersions, Checkpoint, CheckpointMetadata, SerializerProtocol

    from kvorum_client.backends.values import Name, Values
    from kvorum_client.database import AsyncLock, AsyncTransaction

KINDS: Final = ("channel", "write", "late", "checkpoint")
"""A checkpoint comes after what it needs."""
PAGE: Final = 20
"""Values that are in memory at once while a thread is copied."""
NAMESPACES: Final = 25
"""Pruned in one commit. Each call of a subgraph makes one, and each of its channels may take two operations."""
HORIZONS_MAX: Final = 1000
"""That one saver remembers; then it begins anew."""
HORIZON_S: Final = 5.0
"""How long a `Horizon` is used. A cluster that is restored from a backup has other versions."""


class Horizon(NamedTuple):
    """At this version, a namespace had no checkpoint, no note and no write with an id above ``top``."""

    version: int
    top: str
    until: float


type Horizons = dict[tuple[Values, str, str], Horizon]
"""By database, thread and namespace."""


class Record(NamedTuple):
    """A checkpoint as it is stored."""

    parent: str | None
    checkpoint: Any
    metadata: Any

    def channels(self, key: Name) -> dict[str, Name]:
        """Where its values are, if it has them."""
        versions = self.checkpoint["channel_versions"]
        return {channel: ("channel", *key[1:3], channel, str(version)) for channel, version in versions.items()}


type _Choice = Callable[[Mapping[Name, Record], Collection[Name]], set[Name]]
"""Which checkpoints stay, given all of some namespaces, the oldest first, and the keys of their values."""


def _place(config: RunnableConfig) -> tuple[str, str]:
    return str(config["configurable"]["thread_id"]), config["configurable"].get("checkpoint_ns") or ""


def _config(thread: str, namespace: str, checkpoint_id: str) -> RunnableConfig:
    return {"configurable": {"thread_id": thread, "checkpoint_ns": namespace, "checkpoint_id": checkpoint_id}}


def _ranking(late: Iterable[Name]) -> Callable[[Name], tuple[str, int]]:
    """What sorts the keys of checkpoints in the order of their commits, given the keys of the kind "late"."""
    ranks = {("checkpoint", *key[1:3], key[5]): key[3:5] for key in late}
    return lambda key: ranks.get(key) or (key[3], 0)


def _deltas(records: Mapping[Name, Record]) -> set[str]:
    """The channels that are rebuilt from the writes of ancestors, unless a checkpoint has their value."""
    return {name for record in records.values() for name in record.metadata.get("counters_since_delta_snapshot", ())}


def _of_other_runs(runs: Collection[str], records: Mapping[Name, Record], channels: Collection[Name]) -> set[Name]:
    """The checkpoints that are not of these runs. Raises ValueError if one of them cannot do without the runs."""
    kept = {key for key, record in records.items() if str(record.metadata.get("run_id")) not in runs}
    deltas = _deltas(records)
    for key in kept:
        parent = (*key[:3], records[key].parent)
        if parent in records and parent not in kept:
            for name, place in records[key].channels(key).items():
                if name in deltas and place not in channels:
                    msg = (
                        f"run {records[parent].metadata.get('run_id')} cannot be deleted: later checkpoints of thread "
                        f"{key[1]!r} rebuild the DeltaChannel {name!r} from its writes. Delete the later runs with it, "
                        "or use prune or delete_thread"
                    )
                    raise ValueError(msg)
    return kept


def _needed(records: Mapping[Name, Record], channels: Collection[Name]) -> set[Name]:
    """The latest checkpoint of each namespace, and the ancestors from whose writes its delta channels are rebuilt."""
    deltas = _deltas(records)
    needed = set()
    for latest in {key[:3]: key for key in records}.values():
        key, unknown = latest, deltas & records[latest].channels(latest).keys()
        while key in records and key not in needed:
            needed.add(key)
            unknown -= {name for name, place in records[key].channels(key).items() if place in channels}
            if unknown:
                key = (*key[:3], records[key].parent)
    return needed


class Checkpoints:
    """The threads in a database. A write to a thread in ``locks`` commits only while that lock is held."""

    def __init__(
        self, values: Values, serde: SerializerProtocol, locks: Mapping[str, AsyncLock], horizons: Horizons
    ) -> None:
        self._values = values
        self._serde = serde
        self._locks = locks
        self._horizons = horizons

    def _dump(self, plain: Any, *objects: Any) -> bytes:
        """A line of JSON with ``plain`` and the types and sizes of the objects, then their bytes."""
        typed = [*map(self._serde.dumps_typed, objects)]
        line = json.dumps([plain, [(kind, len(data)) for kind, data in typed]])
        return b"".join([line.encode(), b"\n", *(data for _, data in typed)])

    def _load(self, stored: bytes) -> list[Any]:
        start = stored.index(b"\n") + 1
        plain, parts = json.loads(stored[:start])
        loaded = [plain]
        for kind, size in parts:
            loaded.append(self._serde.loads_typed((kind, stored[start : start + size])))
            start += size
        return loaded

    async def _confirm(self, tr: AsyncTransaction, thread: str) -> None:
        if thread in self._locks:
            await self._locks[thread].confirm(tr)

    async def _keys(self, start: Name, **options: Any) -> list[Name]:
        return await self._values.db.run(lambda tr: self._values.keys(tr, start, **options))

    # --- reading ------------------------------------------------------------------------------------------------------

    async def get(self, config: RunnableConfig) -> CheckpointTuple | None:
        """The checkpoint that is named, or else the latest."""
        start = ("checkpoint", *_place(config))
        if checkpoint_id := get_checkpoint_id(config):
            return await self._find((*start, checkpoint_id), {})

        return await self._values.db.run(partial(self._latest, *start[1:]))

    async def _latest(self, thread: str, namespace: str, tr: AsyncTransaction) -> CheckpointTuple | None:
        values, start = self._values, ("checkpoint", thread, namespace)
        last = await values.items(tr, start, limit=1, reverse=True)
        late = await values.keys(tr, ("late", thread, namespace), limit=1, reverse=True)
        key = next(iter(last), (*start, ""))
        is_overtaken = last and late and late[0][3] >= key[3]
        if is_overtaken and (found := await self._read(tr, (*start, late[0][5]), {})):
            return found  # else 0.3.0 has deleted the checkpoint, and left its note
        # Also those of greater ids: a task's writes may arrive before their checkpoint.
        writes = await values.items(tr, (), **between(("write", *key[1:]), ("write", thread, namespace)))
        top = max(each[3] for each in (key, *late, *writes))
        if len(self._horizons) >= HORIZONS_MAX:
            self._horizons.clear()
        horizon = Horizon(await tr.client.get_read_version(), top, monotonic() + HORIZON_S)
        self._horizons[values, thread, namespace] = horizon
        own = {name: stored for name, stored in writes.items() if name[3] == key[3]}
        return await self._whole(tr, key, Record(*self._load(last[key])), own) if last else None

    async def search(
        self, config: RunnableConfig | None, wanted: Mapping[str, Any], before: RunnableConfig | None, limit: int | None
    ) -> AsyncIterator[CheckpointTuple]:
        """Checkpoints whose metadata has what is ``wanted``, the newest first; each is fetched when it is asked for."""
        given = config.get("configurable", {}) if config else {}
        only, end = given.get("checkpoint_id"), get_checkpoint_id(before) if before else None
        namespace = given.get("checkpoint_ns")
        start: Name = ("checkpoint", str(given["thread_id"])) if "thread_id" in given else ("checkpoint",)
        if len(start) == 2 and namespace is not None:
            start += (namespace,)
        is_first_page = len(start) == 3 and not (wanted or only or end)

        async def listed(tr: AsyncTransaction) -> list[list[Name]]:
            most = (limit or None) if is_first_page else None
            return [
                await self._values.keys(tr, start, reverse=True, limit=most),
                await self._values.keys(tr, ("late", *start[1:])),
            ]

        keys, late = await self._values.db.run(listed)
        keys = [*dict.fromkeys([*keys, *(("checkpoint", *key[1:3], key[5]) for key in late)])]
        rank, count = _ranking(late), 0
        ends = {key[:3]: rank(key) for key in keys if key[3] == end}
        for key in sorted(keys, key=rank, reverse=True):
            if count == limit:
                return
            if namespace not in (None, key[2]) or (only and key[3] != only):
                continue
            if end and (rank(key) >= ends[key[:3]] if key[:3] in ends else key[3] >= end):
                continue
            if (found := await self._find(key, wanted)) is not None:
                count += 1
                yield found

    async def _find(self, key: Name, wanted: Mapping[str, Any]) -> CheckpointTuple | None:
        return await self._values.db.run(partial(self._read, key=key, wanted=wanted))

    async def _read(self, tr: AsyncTransaction, key: Name, wanted: Mapping[str, Any]) -> CheckpointTuple | None:
        (stored,) = await self._values.read(tr, [key])
        if stored is None:
            return None
        record = Record(*self._load(stored))
        if any(record.metadata.get(name) != value for name, value in wanted.items()):
            return None
        return await self._whole(tr, key, record, await self._values.items(tr, ("write", *key[1:])))

    async def _whole(
        self, tr: AsyncTransaction, key: Name, record: Record, stored_writes: Mapping[Name, bytes]
    ) -> CheckpointTuple:
        channels = record.channels(key)
        found = zip(channels, await self._values.read(tr, [*channels.values()]), strict=True)
        values = {channel: self._load(stored)[1] for channel, stored in found if stored is not None}
        writes: dict[Name, tuple[Name, tuple[str, str, Any]]] = {}
        for (*_, task, _), stored in stored_writes.items():
            (path, places), *written = self._load(stored)
            for (index, channel), value in zip(places, written, strict=True):
                order = path, task, index  # in which the run applied them
                writes.setdefault((task, index), (order, (task, channel, value)))
        return CheckpointTuple(
            config=_config(*key[1:]),
            checkpoint={**record.checkpoint, "channel_values": values},
            metadata=record.metadata,
            parent_config=_config(key[1], key[2], record.parent) if record.parent else None,
            pending_writes=[write for _, write in sorted(writes.values(), key=lambda pair: pair[0])],
        )

    # --- writing ------------------------------------------------------------------------------------------------------

    async def put(
        self, config: RunnableConfig, checkpoint: Checkpoint, metadata: CheckpointMetadata, changed: ChannelVersions
    ) -> RunnableConfig:
        """Write a checkpoint and the values that changed, in one commit."""
        thread, namespace = _place(config)
        rest: dict[str, Any] = {**checkpoint}
        values = rest.pop("channel_values")
        stored: dict[Name, bytes] = {
            ("channel", thread, namespace, channel, str(version)): self._dump(None, values[channel])
            for channel, version in changed.items()
            if channel in values
        }
        record = self._dump(get_checkpoint_id(config), rest, get_checkpoint_metadata(config, metadata))
        key = ("checkpoint", thread, namespace, checkpoint["id"])
        stored[key] = record

        async def choose(tr: AsyncTransaction) -> Collection[Name]:
            await self._confirm(tr, thread)
            await self._note_if_late(tr, key, get_checkpoint_id(config))
            return stored

        late = ("late", thread, namespace)
        if not await self._write_beyond_horizon(key, stored, [(key, key[:3]), (late, late)]):
            await self._values.write(stored, choose=choose)
        return _config(thread, namespace, checkpoint["id"])

    async def _write_beyond_horizon(
        self, key: Name, stored: Mapping[Name, bytes], spans: Iterable[tuple[Name, Name]]
    ) -> bool:
        """Write without a read, if the id in ``key`` is new and the spans are unchanged; returns whether it did."""
        horizon = self._horizons.get(place := (self._values, key[1], key[2]))
        if horizon is None or key[3] <= horizon.top or monotonic() > horizon.until or key[1] in self._locks:
            return False
        is_written = await self._values.write_unless_changed(stored, horizon.version, spans)
        if not is_written:
            self._horizons.pop(place, None)
        return is_written

    async def _note_if_late(self, tr: AsyncTransaction, key: Name, parent: str | None) -> None:
        """Make a checkpoint the latest although its id is not the greatest."""
        values, start = self._values, key[:3]
        ranks = [(last[3], 0) for last in await values.keys(tr, start, limit=1, reverse=True)]
        ranks += [last[3:5] for last in await values.keys(tr, ("late", *key[1:3]), limit=1, reverse=True)]
        if not ranks or key[3] > (top := max(ranks))[0]:
            return
        # One that is saved again keeps its place, and so does history that is copied in, the newest first.
        own, of_parent = await values.heads(tr, [key, (*start, parent or "")])
        if own or (parent and not of_parent):
            return
        if not parent:
            following = await values.items(tr, start, begin=("value", *key), limit=1)
            if any(self._load(stored)[0] == key[3] for stored in following.values()):
                return
        await values.put(tr, {("late", *key[1:3], top[0], top[1] + 1, key[3]): Head(False, math.inf, b"\n")})

    async def put_writes(self, config: RunnableConfig, writes: Sequence[tuple[str, Any]], task: str, path: str) -> None:
        """Write what a task made. If it runs again, the first writes stay, but not errors, interrupts and the like."""
        start = ("write", *_place(config), config["configurable"]["checkpoint_id"], task)
        numbered = {WRITES_IDX_MAP.get(write[0], index): write for index, write in enumerate(writes)}
        # One value for the ordinary ones: a task may make more `Send`s than a commit has operations.
        groups = [[index] for index in numbered if index < 0] + [[index for index in numbered if index >= 0]]
        stored: dict[Name, bytes] = {}
        for group in filter(None, groups):
            places = [(index, numbered[index][0]) for index in group]
            stored[*start, group[-1]] = self._dump((path, places), *(numbered[index][1] for index in group))

        async def choose(tr: AsyncTransaction) -> Collection[Name]:
            await self._confirm(tr, start[1])
            last = max((key[-1] for key in await self._values.keys(tr, start)), default=-1)
            return [key for key in stored if not 0 <= key[-1] <= last]

        if not await self._write_beyond_horizon(start, stored, [(start, start)]):
            await self._values.write(stored, choose=choose)

    async def copy(self, source: str, target: str) -> None:
        """Copy a thread, in many commits; each checkpoint that has arrived is complete."""

        async def listed(tr: AsyncTransaction) -> list[Name]:
            return [key for kind in KINDS for key in await self._values.keys(tr, (kind, str(source)))]

        keys = await self._values.db.run(listed)
        for first in range(0, len(keys), PAGE):
            page = keys[first : first + PAGE]
            found = zip(page, await self._values.get_many(page), strict=True)
            await self._values.set_many({(key[0], str(target), *key[2:]): stored for key, stored in found if stored})

    # --- deleting -----------------------------------------------------------------------------------------------------

    async def delete(self, thread: str) -> None:
        """Delete a thread, in one commit."""

        async def deleted(tr: AsyncTransaction) -> None:
            await self._confirm(tr, str(thread))
            for kind in KINDS:
                self._values.clear_between(tr, (kind, str(thread)), (kind, str(thread)))

        await self._values.db.run(deleted)

    async def prune(self, threads: Iterable[str], strategy: str) -> None:
        """Delete threads, or all of them that their latest state does not need."""
        if strategy not in ("keep_latest", "delete"):
            msg = f"strategy must be 'keep_latest' or 'delete', not {strategy!r}"
            raise ValueError(msg)
        for thread in _several(threads):
            await (self.delete(thread) if strategy == "delete" else self._keep(thread, _needed))

    async def delete_runs(self, run_ids: Iterable[str]) -> None:
        """Delete the checkpoints of runs; this reads those of all threads."""
        runs = {*_several(run_ids)}
        affected: set[str] = set()

        def check(records: Mapping[Name, Record], channels: Collection[Name]) -> set[Name]:
            """Keep all, so that a refusal in any thread comes before the first deletion."""
            affected.update(key[1] for key in records.keys() - _of_other_runs(runs, records, channels))
            return {*records}

        for thread in await self._values.children(("checkpoint",)) if runs else ():
            await self._keep(thread, check)
        for thread in sorted(affected):
            await self._keep(thread, partial(_of_other_runs, runs))

    async def _keep(self, thread: str, choose: _Choice) -> None:
        """Delete the other checkpoints of a thread, their writes, and the values of no other."""
        namespaces = [*dict.fromkeys(key[2] for key in await self._keys(("checkpoint", thread)))]
        for first in range(0, len(namespaces), NAMESPACES):
            await self._keep_in(thread, namespaces[first : first + NAMESPACES], choose)

    async def _keep_in(self, thread: str, namespaces: Sequence[str], choose: _Choice) -> None:
        """Do that for neighbouring namespaces, in one commit."""
        values = self._values
        bounds = {kind: between((kind, thread, namespaces[0]), (kind, thread, namespaces[-1])) for kind in KINDS}

        async def thinned(tr: AsyncTransaction) -> None:
            found = await values.items(tr, (), **bounds["checkpoint"])
            records = {key: Record(*self._load(stored)) for key, stored in found.items()}
            channels = await values.keys(tr, (), **bounds["channel"])
            late = await values.keys(tr, (), **bounds["late"])
            kept = choose({key: records[key] for key in sorted(records, key=_ranking(late))}, {*channels})
            if not (dropped := records.keys() - kept):
                return
            await self._confirm(tr, thread)
            writes = await values.keys(tr, (), **bounds["write"])
            # A task's writes may arrive before their checkpoint, so those of an unknown one stay.
            dropped |= {key for key in writes if ("checkpoint", *key[1:4]) in dropped}
            dropped |= {*channels} - {place for key in kept for place in records[key].channels(key).values()}
            dropped |= {key for key in late if ("checkpoint", *key[1:3], key[5]) not in kept}
            for keys in (records, channels, writes, late):
                for is_dropped, (*run,) in itertools.groupby(keys, dropped.__contains__):
                    if is_dropped:
                        values.clear_between(tr, run[0], run[-1])

        await values.db.run(thinned)


def _several(names: Iterable[str]) -> list[str]:
    if isinstance(names, str):
        msg = f"give a list of ids, such as [{names!r}]"
        raise TypeError(msg)
    return [*map(str, names)]
