"""
Snapshots between nodes: offers and streams on the sending side, staging and install on the receiving one.

A follower that needs entries which are gone gets an offer, draws a stream of the sender's applied state over a
connection of its own, builds the next store beside its present one, and switches (consensus/DESIGN.md#snapshots).
Either side takes a slice of the loop at a time, and writes go on on both until the short switch, during which the
receiver is silent and deaf like a paused node.
"""

from __future__ import annotations

import asyncio
import json
import struct
from contextlib import aclosing
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, cast

from kvorum.consensus.base import frames
from kvorum.consensus.base.standing import Silence
from kvorum.consensus.loop.scheduler import PacedWalk
from kvorum.consensus.loop.tasks import create_task
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.errors import OutOfSpaceError, RemoteError, StorageFailedError, WriteStalledError
from kvorum.core.machine import Role, SnapshotInstalled, SnapshotSent
from kvorum.core.snapshot import Manifest
from kvorum.observe.histogram import LatencyHistogram
from kvorum.statemachine.upkeep.transfer import Export, Import, StreamCheck

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Collection, Iterator

    from kvorum.consensus.base.applier import Applier
    from kvorum.consensus.base.contacts import Contacts
    from kvorum.consensus.base.settings import Dependencies
    from kvorum.consensus.base.standing import Standing
    from kvorum.consensus.driver.manager import ConsensusManager
    from kvorum.core.ids import Index, NodeId
    from kvorum.core.ports import OwnedView, StorageEngine
    from kvorum.statemachine.executor import KvStoreExecutor

STREAMS_MAX: Final = 2
"""Streams that a node sends to members at once: two followers at a time keep a cluster of five going."""

SAVES_MAX: Final = 2
"""Snapshots that are drawn for files at once; they never take the place of a member."""

PAUSE_S: Final = 0.001
"""Pause between two steps while the node has other work: a stream gets at most half of a busy loop."""

OFFER_S: Final = 5.0
"""An offer that nobody takes up in this time is over."""

INSTALL_S: Final = 60.0
"""From the end of the stream, the receiver has this long to install and say so; also how long a broken one is kept."""

CAUGHT_UP_ENTRIES: Final = 1000
"""After an install the log is kept for the follower until it is this close, or has made no progress for `INSTALL_S`."""

RESUMES_MAX: Final = 5
"""A broken stream is given up when so many further connections in a row have brought no row."""

RETRY_S: Final = 1.0
"""A broken stream is gone on with after this pause; a failed attempt is reported after the same pause."""

_END: Final = b""
"""Stands after the last chunk of an export; no chunk is empty."""

_OFFER: Final = struct.Struct(">BQ")
_DONE: Final = struct.Struct(">BQ")


@dataclass(slots=True)
class _Offer:
    """A follower that was offered a snapshot; the machine waits for `SnapshotSent`."""

    expires: float


@dataclass(slots=True)
class _Outgoing:
    """A stream to one receiver, under way or broken."""

    view: OwnedView
    export: Export
    connection: object | None = None
    """Stands for the connection that draws it now; a newer one takes its place, for the old one may be dead."""
    idle_since: float = 0.0

    def drawn_by(self, connection: object, chunks: Iterator[bytes | None]) -> Iterator[bytes | None]:
        """The chunks and `_END`. Safety: a replaced connection takes no further step, which would spoil the digest."""
        while self.connection is connection:
            yield next(chunks, _END)
        msg = "the snapshot is drawn over another connection now"
        raise RemoteError(msg)


class Snapshots:
    """A node's snapshot transfers: offers and sends its state, or receives a peer's. Everything runs on the loop."""

    def __init__(
        self,
        standing: Standing,
        manager: ConsensusManager,
        applier: Applier,
        contacts: Contacts,
        dependencies: Dependencies,
        installed: Callable[[Index], None],
    ) -> None:
        """
        Begin with nothing under way.

        Args:
            standing: Whom this node follows, and whether its log and store are being replaced.
            manager: Feeds the machine, sends frames, and resets the log.
            applier: Has to stand still while the store is replaced.
            contacts: Which peers are heard.
            dependencies: The outside world.
            installed: Called when the state machine shows a snapshot and the machine knows it.
        """
        self._standing = standing
        self._manager = manager
        self._applier = applier
        self._contacts = contacts
        self._clock = dependencies.clock
        self._loop = dependencies.loop
        self._log = dependencies.log
        self._links = dependencies.links
        self._executor = cast("KvStoreExecutor", dependencies.state)
        self._scheduler = dependencies.scheduler
        self._staging = dependencies.staging
        self._logger = dependencies.logger
        self._installed = installed
        self._base_time_ms = dependencies.log.recovered.base_time_ms
        self.may_spread: Callable[[Collection[NodeId]], bool] = lambda _: True
        """Whether these voters have compared their data, and nothing speaks against this node's."""
        self._in_need: set[NodeId] = set()
        """Followers that get an offer once `may_spread` allows it."""
        self._offers: dict[NodeId, _Offer] = {}
        self._outgoing: dict[NodeId, _Outgoing] = {}
        self._catching_up: dict[NodeId, tuple[Index, float]] = {}
        """Followers that have installed a snapshot: how far their logs reach, and since when."""
        self._streams: set[object] = set()
        self._saves = 0
        self._receiving: asyncio.Task[None] | None = None
        self._switching = False
        self._reserved_at: Index | None = None
        """While a `replacement` has the staging area: the index after which it needs the log."""
        self.was_offered = False
        """Whether the leader has offered a snapshot during that time."""
        self._lacked_space_at: Index | None = None
        """The applied index at which the last offered snapshot has met a full disk."""
        self.durations = {step: LatencyHistogram(0.1, 12) for step in ("send", "receive", "install")}
        """Of what succeeded; whoever sends waits for whoever receives."""
        self.sent_total = 0
        self.sent_bytes_total = 0
        self.received_bytes_total = 0
        self.installed_total = 0
        self.failed_total = 0
        self.resumed_total = 0

    # --- sending ---

    def manifest(self) -> Manifest:
        """What a snapshot of the state applied now would be."""
        index, machine = self._executor.applied_index, self._standing.machine
        assert machine is not None
        term = machine.term_at(index)
        assert term >= 0, "the log holds the applied index, or begins right after it"
        configuration_index, configuration = machine.configuration_at(index)
        # Term and time of a configuration describe nothing; the entry itself may have left the log long ago.
        configuration_term = max(machine.term_at(configuration_index), 0)
        entry = Entry.create(
            configuration_index, configuration_term, EntryKind.CONFIGURATION, 0, configuration.encode()
        )
        return Manifest(self._standing.cluster_id or bytes(16), index, term, self.applied_time_ms, entry)

    @property
    def applied_time_ms(self) -> int:
        """Time of the last applied entry; 0 if it left the log before this process began, and the log has no note."""
        index, machine = self._executor.applied_index, self._standing.machine
        applied = self._executor.entry_time_ms
        if not applied and machine is not None and index > machine.base_index:
            return self._log.read(index, index, 1)[0].time_ms
        return max(applied, self._base_time_ms)

    @property
    def needed_index(self) -> Index | None:
        """Lowest index after which receivers of snapshots want the log, or will."""
        streamed = [outgoing.export.manifest.index for outgoing in self._outgoing.values()]
        if self._reserved_at is not None:
            streamed.append(self._reserved_at)
        return min(streamed + [index for index, _ in self._catching_up.values()], default=None)

    @property
    def receivers(self) -> list[NodeId]:
        """The peers for which this node keeps a snapshot."""
        return list(self._outgoing)

    @property
    def busy_receivers(self) -> list[NodeId]:
        """The peers that draw a snapshot, or install an offered one. A kept view alone may be a dead process's."""
        return [peer for peer, each in self._outgoing.items() if each.connection is not None or peer in self._offers]

    @property
    def is_saving(self) -> bool:
        """Whether a backup draws a snapshot."""
        return self._saves > 0

    def offer(self, peer: NodeId) -> None:
        """Carry out `SendSnapshot`."""
        self._logger.info("a follower needs a snapshot", peer=peer)
        self._in_need.add(peer)
        self._make_offers(self._clock())

    def _make_offers(self, now: float) -> None:
        """Safety: a snapshot replaces a copy by this one. Voters that are down hold nothing up: a quorum may wait."""
        if not self._in_need:
            return
        standing, heard = self._standing, self._contacts.reachable(now)
        if standing.machine is None or standing.machine.role != Role.LEADER:
            self._in_need.clear()
        voters = heard.intersection(standing.members.voters).difference(self._in_need, self._offers)
        if (due := self._in_need & heard) and (len(voters) <= 1 or self.may_spread(voters)):
            self._in_need -= due
            for peer in sorted(due):
                self._offers[peer] = _Offer(now + OFFER_S)
                self._manager.send(peer, frames.SNAPSHOT_OFFER, [_OFFER.pack(frames.VERSION, standing.applied_index)])

    def done_received(self, peer: NodeId, payload: bytes) -> None:
        """A receiver installed a snapshot, or (index 0) gave up."""
        self._forget(peer)
        if index := _unpack(_DONE, payload):
            self._catching_up[peer] = index, self._clock()
        self._settle_offer(peer, index)

    def _settle_offer(self, peer: NodeId, index: Index) -> None:
        machine = self._standing.machine
        if self._offers.pop(peer, None) is not None and machine is not None and machine.role == Role.LEADER:
            self._manager.feed(SnapshotSent(peer, index))

    async def serve(self, peer: NodeId, request: bytes) -> AsyncIterator[bytes]:
        """
        Answer a receiver's fetch with the stream, or with what is left of it.

        Raises:
            RemoteError: Too many streams already, nothing to go on with, no request, or this node is outvoted.
        """
        self._must_not_be_outvoted()
        outgoing, chunks = self._find(peer, _decode_request(request))
        me = outgoing.connection = object()
        walk = self._paced(outgoing.drawn_by(me, chunks))
        self._streams.add(me)
        began = self._clock()
        try:
            while (chunk := await self._next_chunk(walk)) != _END:
                self._must_not_be_outvoted()
                if chunk is not None:
                    self.sent_bytes_total += len(chunk)
                    yield chunk
            self.sent_total += 1
            self.durations["send"].observe(self._clock() - began)
            self._logger.info(
                "snapshot sent", peer=peer, index=outgoing.export.manifest.index, rows=outgoing.export.rows
            )
        finally:
            self._streams.discard(me)
            if outgoing.connection is me:
                outgoing.connection = None
                outgoing.idle_since = self._clock()
                if self._standing.is_damaged:  # a view repeats its read error, even after the error has passed
                    self._forget(peer)
                if self._outgoing.get(peer) is not outgoing:
                    outgoing.view.close()
                if peer in self._offers:
                    self._offers[peer].expires = outgoing.idle_since + INSTALL_S

    def _forget(self, *peers: NodeId) -> None:
        """Keep no snapshot for these peers. A stream that is under way closes its view when it ends."""
        for peer in peers:
            outgoing = self._outgoing.pop(peer, None)
            if outgoing is not None and outgoing.connection is None:
                outgoing.view.close()

    def _must_not_be_outvoted(self) -> None:
        """Safety: the snapshot would replace a sound copy."""
        if self._standing.damage.is_outvoted:
            msg = (
                f"a scan has outvoted the data of node {self._standing.node_id}, so that node sends no snapshot. Start "
                "the nodes that are down (docs/operations/damage.md#a-replica-that-differs)"
            )
            raise RemoteError(msg)

    def _paced(self, chunks: Iterator[bytes | None]) -> PacedWalk[bytes | None]:
        return PacedWalk(self._scheduler, chunks, self._log_position, PAUSE_S)

    def _log_position(self) -> tuple[Index, Index]:
        machine = self._standing.machine
        assert machine is not None
        return machine.last_index, self._executor.applied_index

    async def _next_chunk(self, walk: PacedWalk[bytes | None]) -> bytes | None:
        try:
            return await walk.next(_END)
        except StorageFailedError as error:
            if not self._standing.damage.report_if_damage(error):
                raise
            msg = f"the data of node {self._standing.node_id} is damaged"
            raise RemoteError(msg) from error

    def _find(self, peer: NodeId, request: dict[str, Any]) -> tuple[_Outgoing, Iterator[bytes | None]]:
        known = self._outgoing.get(peer)
        if known is not None:
            # Who asks again has given up the connection of before, whether this side has noticed or not.
            self._streams.discard(known.connection)
            known.connection = None
            known.idle_since = self._clock()
        if len(self._streams) >= STREAMS_MAX:
            msg = f"busy with {len(self._streams)} other snapshots; ask again later"
            raise RemoteError(msg)
        after = bytes.fromhex(request.get("after", ""))
        if not after:
            if self._standing.machine is None:
                msg = "this node has no state to give yet"
                raise RemoteError(msg)
            self._forget(peer)
            manifest, view = self.manifest(), self._executor.view()
            outgoing = self._outgoing[peer] = _Outgoing(view, Export(view, manifest))
            return outgoing, outgoing.export.chunks()
        if known is None or known.export.manifest.index != request.get("index"):
            msg = "that snapshot is not kept any more; begin a new one"
            raise RemoteError(msg)
        self.resumed_total += 1
        return known, known.export.chunks_after(after)

    async def save(self) -> AsyncIterator[bytes]:
        """
        Draw a snapshot of the state applied now, for a file.

        Raises:
            RemoteError: Not born yet, or too many of them already.
        """
        if self._standing.machine is None or self._saves >= SAVES_MAX:
            msg = f"this node has no state yet, or {SAVES_MAX} snapshots are being saved from it; try again later"
            raise RemoteError(msg)
        view = self._executor.view()
        self._saves += 1
        try:
            walk = self._paced(Export(view, self.manifest()).chunks())
            while (chunk := await self._next_chunk(walk)) != _END:
                if chunk is not None:
                    self.sent_bytes_total += len(chunk)
                    yield chunk
        finally:
            self._saves -= 1
            view.close()

    def tick(self, now: float) -> None:
        """A few times a second: end what nobody goes on with."""
        self._make_offers(now)
        for peer, outgoing in list(self._outgoing.items()):
            if outgoing.connection is not None:
                if peer in self._offers:
                    self._offers[peer].expires = now + OFFER_S
            elif now - outgoing.idle_since > INSTALL_S:
                self._forget(peer)
        for peer, offer in list(self._offers.items()):
            if now >= offer.expires:
                self._settle_offer(peer, 0)
        machine = self._standing.machine
        for peer, (index, since) in list(self._catching_up.items()):
            match = machine.matches().get(peer) if machine is not None and machine.role == Role.LEADER else None
            if match is None or match >= self._executor.applied_index - CAUGHT_UP_ENTRIES or now - since > INSTALL_S:
                del self._catching_up[peer]
            elif match > index:
                self._catching_up[peer] = match, now

    # --- receiving ---

    @property
    def lacks_space(self) -> bool:
        """Whether the last offered snapshot has met a full disk, and this node has not got on since."""
        return self._lacked_space_at == self._standing.applied_index

    def offer_received(self, peer: NodeId, payload: bytes) -> None:
        """The leader offers a snapshot: fetch it, one at a time."""
        _unpack(_OFFER, payload)
        standing = self._standing
        if self._reserved_at is not None:
            self.was_offered = True
        elif self._receiving is None and peer == standing.leader and peer != standing.node_id and not standing.stopping:
            self._receiving = create_task(self._loop, self._receive(peer))

    async def _receive(self, peer: NodeId) -> None:
        standing, index = self._standing, 0
        try:
            index = await self._fetch_and_install(peer)
        except (RemoteError, StorageFailedError) as error:
            # Safety: once the switch to the new store has begun, nobody may go on as if the install had failed.
            if self._switching:
                raise
            self._lacked_space_at = standing.applied_index if isinstance(error, OutOfSpaceError) else None
            self._logger.warning("no snapshot this time", peer=peer, reason=str(error))
        except asyncio.CancelledError:
            if not self._switching:
                await self._give_up()
            raise
        if not index:
            await self._give_up()
            self.failed_total += 1
            await asyncio.sleep(RETRY_S)
        self._switching = False
        self._receiving = None
        done = [_DONE.pack(frames.VERSION, index)]
        # Until the leader hears of the end it sends nothing else.
        while (  # noqa: ASYNC110
            not self._manager.send(peer, frames.SNAPSHOT_DONE, done)
            and peer == standing.leader
            and not standing.stopping
        ):
            await asyncio.sleep(RETRY_S)

    async def _give_up(self) -> None:
        """Nothing was committed: go on with the present store."""
        self._standing.end_silence(Silence.INSTALLING)
        self._applier.go_on()
        await self._staging.abandon()

    async def _fetch_and_install(self, peer: NodeId) -> Index:
        """Returns the index of the installed snapshot, 0 if it would not help any more."""
        began = self._clock()
        engine = await self._staging.begin()
        manifest = await self._fetch(peer, engine, self._must_begin_well)
        await self._staging.seal()
        sessions = self._executor.sessions_in(engine)
        for _ in sessions.read():
            await asyncio.sleep(0)
        if not self._helps(manifest):
            return 0
        received = self._clock()
        self.durations["receive"].observe(received - began)
        # From here on silent and deaf: nothing may be promised that the new log would not hold.
        self._standing.fall_silent(Silence.INSTALLING)
        self._applier.pause()
        while self._applier.flushing:  # noqa: ASYNC110 - the flush reports to the applier, and it is rare
            await asyncio.sleep(PAUSE_S)
        if not self._helps(manifest):
            return 0
        self._switching = True
        await self._staging.commit(manifest)
        switched: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def switch() -> None:
            self._forget(*self._outgoing)
            self._executor.replace(engine, sessions)
            self._executor.recall_terms(manifest.term)
            self._switch(manifest)
            if not switched.done():
                switched.set_result(None)

        self._manager.reset_log(manifest, switch)
        await switched
        await self._staging.settle()
        self.durations["install"].observe(self._clock() - received)
        return manifest.index

    def _helps(self, manifest: Manifest) -> bool:
        machine = self._standing.machine
        assert machine is not None
        return machine.role != Role.LEADER and machine.accepts_snapshot(manifest.index, manifest.term)

    async def _fetch(self, peer: NodeId, engine: StorageEngine, on_chunk: Callable[[StreamCheck], None]) -> Manifest:
        """Fill an engine from a peer's stream, going on where it broke."""
        incoming = Import(engine)
        check = incoming.check
        fruitless, first_error = 0, None
        while True:
            rows_before = check.rows
            try:
                return await self._fetch_rest(peer, incoming, on_chunk)
            except RemoteError as error:
                fruitless = 0 if check.rows > rows_before else fruitless + 1
                if first_error is None or not fruitless:
                    first_error = str(error)  # later errors may only say that the sender has dropped the stream
                if not check.rows or fruitless == RESUMES_MAX:
                    raise RemoteError(first_error) from error
                self._logger.info("snapshot interrupted, going on", peer=peer, rows=check.rows, reason=str(error))
            await asyncio.sleep(RETRY_S)

    async def _fetch_rest(self, peer: NodeId, incoming: Import, on_chunk: Callable[[StreamCheck], None]) -> Manifest:
        """Draw what has not arrived yet, over one connection."""
        assert self._links is not None
        check = incoming.check
        async with aclosing(self._links.fetch(peer, _encode_request(check.manifest, check.last_key))) as chunks:
            async for chunk in chunks:
                await self._store(incoming, chunk)
                on_chunk(check)
        if not check.finished:
            msg = "the stream of the snapshot ended too early"
            raise RemoteError(msg)
        assert check.manifest is not None
        return check.manifest

    def _must_begin_well(self, check: StreamCheck) -> None:
        if check.manifest is not None and not check.rows:
            self._must_be_wanted(check.manifest)

    def _must_be_wanted(self, manifest: Manifest) -> None:
        own = self._standing.cluster_id
        if self._standing.stopping:
            msg = "this node is shutting down"
            raise RemoteError(msg)
        if own is not None and manifest.cluster_id != own:
            msg = f"the snapshot is of cluster {manifest.cluster_id.hex()}, this node of {own.hex()}"
            raise RemoteError(msg)
        if not self._helps(manifest):
            msg = f"the snapshot ends at index {manifest.index}, which this node does not need any more"
            raise RemoteError(msg)

    async def _store(self, incoming: Import, chunk: bytes) -> None:
        self.received_bytes_total += len(chunk)
        steps = incoming.take(chunk)
        while True:
            try:
                for _ in steps:
                    await asyncio.sleep(0)
            except WriteStalledError:
                await asyncio.sleep(10 * PAUSE_S)
                steps = incoming.rest()
            else:
                return

    def _switch(self, manifest: Manifest) -> None:
        """Store and log are durable, and the executor has the store: show them, with nothing else in between."""
        self._standing.damage.store_replaced()
        self._applier.restart(manifest.index)
        self._standing.end_silence(Silence.INSTALLING)
        self.installed_total += 1
        self._logger.info("snapshot installed", index=manifest.index, term=manifest.term)
        entry = manifest.configuration
        self._manager.feed(
            SnapshotInstalled(manifest.index, manifest.term, entry.index, manifest.members, time_ms=manifest.time_ms)
        )
        self._base_time_ms = manifest.time_ms
        self._log.note_committed(manifest.index)
        self._log.drop_before(manifest.index + 1)
        self._installed(manifest.index)

    async def stop(self) -> None:
        """Give up what is being received, unless the switch has begun; that is waited for."""
        receiving = self._receiving
        if receiving is None:
            return
        if not self._switching:
            receiving.cancel()
        await asyncio.wait([receiving])

    # --- for a `replacement`, which keeps the log ---

    @property
    def is_receiving(self) -> bool:
        """Whether this node draws or installs a snapshot that the leader has offered."""
        return self._receiving is not None

    def reserve(self) -> None:
        """Until `release`, take up no offer, and keep the log."""
        assert self._standing.machine is not None
        self._reserved_at, self.was_offered = self._standing.machine.base_index, False

    def release(self) -> None:
        """The staging area is free again."""
        self._reserved_at = None

    async def draw(self, peer: NodeId, engine: StorageEngine, on_chunk: Callable[[], None]) -> Manifest:
        """Fill an engine with a snapshot that nobody has offered."""
        try:
            return await self._fetch(peer, engine, lambda _: on_chunk())
        finally:
            self._manager.send(peer, frames.SNAPSHOT_DONE, [_DONE.pack(frames.VERSION, 0)])  # it drops its view

    def store_replaced(self, manifest: Manifest, *, has_skipped: bool) -> None:
        """The executor shows the new store. With ``has_skipped``, it holds entries that this node has not applied."""
        self._forget(*self._outgoing)
        if has_skipped:
            self._base_time_ms = manifest.time_ms
            self._log.note_committed(self._executor.applied_index)
            self._installed(self._executor.applied_index)


def _unpack(form: struct.Struct, payload: bytes) -> int:
    try:
        version, index = form.unpack(payload)
    except struct.error as error:
        msg = f"snapshot frame does not parse: {error}"
        raise RemoteError(msg) from error
    if version != frames.VERSION:
        msg = f"snapshot frame of version {version}; this release speaks {frames.VERSION}"
        raise RemoteError(msg)
    return int(index)


def _encode_request(manifest: Manifest | None, last_key: bytes) -> bytes:
    """What to fetch: a new snapshot, or the rest of one after the last row that arrived."""
    if manifest is None or not last_key:
        return json.dumps({"stream": "snapshot"}).encode()
    return json.dumps({"stream": "snapshot", "index": manifest.index, "after": last_key.hex()}).encode()


def _decode_request(request: bytes) -> dict[str, Any]:
    try:
        wanted = json.loads(request)
        if wanted["stream"] != "snapshot":
            msg = f"no stream is called {wanted['stream']!r}"
            raise RemoteError(msg)
        bytes.fromhex(wanted.get("after", ""))
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        msg = f"the request for a stream does not parse: {error}"
        raise RemoteError(msg) from error
    return dict(wanted)
