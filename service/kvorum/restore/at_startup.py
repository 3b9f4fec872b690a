"""
Reads the backup of ``[restore] from`` for an empty node that is about to form a cluster; `cluster.birth` says when.

The node runs meanwhile: it answers probes and peers. The backup goes into a second store, which replaces the empty one
only once it is whole. Until the log is durable too, the directory belongs to no cluster, and a new start begins again.
"""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import TYPE_CHECKING, Final

import structlog

from kvorum.backup.catalogue import Moment
from kvorum.backup.source import EmptyPrefixError, find_backup
from kvorum.backup.threads import in_thread
from kvorum.config.moment import END, read_time_ms
from kvorum.config.text import read_secret
from kvorum.consensus.loop.tasks import create_task
from kvorum.core.errors import KvorumError, WriteStalledError
from kvorum.core.life import first_index_of
from kvorum.restore.new_cluster import begin_life, whole
from kvorum.restore.replay import Replay
from kvorum.statemachine.upkeep.transfer import Import

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.backup.source import Backup
    from kvorum.backup.tail import Tail
    from kvorum.config.settings import Restore, Settings
    from kvorum.consensus.consensus import Consensus
    from kvorum.core.cluster import Configuration
    from kvorum.core.snapshot import Manifest
    from kvorum.kubernetes.events import Events
    from kvorum.restore.new_cluster import Life
    from kvorum.storage.staging import StagedStores


PAUSE_S: Final = 0.5
PAUSE_S_MAX: Final = 30.0
"""The pause after a failure doubles between these."""

PAUSE_PER_ATTEMPT: Final = 2
"""It is also this many times as long as reading took, so that a large damaged backup is not downloaded all day."""

POLL_S: Final = 0.02
PROGRESS_S: Final = 10.0

log = structlog.get_logger("kvorum.app")


class Restoring:
    """Implements `cluster.birth.Backup`. Nothing is looked at before `prepare`."""

    def __init__(
        self,
        settings: Settings,
        nodes: Configuration,
        stores: StagedStores,
        consensus: Consensus,
        events: Events | None,
    ) -> None:
        self._settings = settings
        self._nodes = nodes
        self._stores = stores
        self._consensus = consensus
        self._events = events
        self._task: asyncio.Task[None] | None = None
        self._installing = False
        self._backup: Backup | None = None
        self._life: Life | None = None
        self._found_none = False
        self._error = ""
        self._read_bytes = self._entries_left = 0

    @property
    def cluster_id(self) -> bytes | None:
        """See `cluster.birth.Backup`."""
        return self._life and self._life.cluster_id

    def prepare(self) -> str | None:
        """See `cluster.birth.Backup`."""
        if self._life is not None or self._found_none:
            return None
        if self._task is None or self._task.done():
            self._task = create_task(asyncio.get_running_loop(), self._hold())
        if self._error:
            return f"a backup that can be restored ([restore] from): {self._error}"
        return "its backup to be restored"

    def give_up(self) -> bool:
        """See `cluster.birth.Backup`."""
        if self._task is None or self._installing:
            return True
        if not self._task.cancelling():
            self._life, self._backup, self._error, self._found_none = None, None, "", False
            self._task.cancel()
        return self._task.done()

    def install(self, members: Configuration) -> None:
        """See `cluster.birth.Backup`."""
        assert self._life is not None
        assert self._task is not None
        self._installing = True
        self._task.cancel()
        self._consensus.entrance.make_room()
        manifest = self._life.manifest(members, self._settings.node_id)
        self._task = create_task(asyncio.get_running_loop(), self._install(manifest, self._life.source))

    async def stop(self) -> None:
        """Give up, unless the new store is being installed; that is waited for."""
        self.give_up()
        if self._task is not None:
            await asyncio.wait([self._task])

    def status(self) -> dict[str, object]:
        """For the status page; empty unless this process restores, or has."""
        backup = self._backup
        found = {"backup": backup.name, "bytes": backup.size, "read_bytes": self._read_bytes} if backup else {}
        found |= {"entries_left": self._entries_left} if backup and backup.tail else {}
        found |= {"error": self._error} if self._error else {}
        return {"restore": found} if found else {}

    async def _hold(self) -> None:
        """Read the backup, again and again until that works. Then keep the new store until the task is cancelled."""
        clock, pause_s = self._consensus.clock, PAUSE_S
        try:
            while True:
                began, self._read_bytes = clock(), 0
                try:
                    self._life = await self._attempt()
                    self._error = ""
                except (KvorumError, OSError) as error:
                    await self._stores.abandon()
                    self._failed(str(error))
                if self._life is not None:
                    await asyncio.Future()
                await asyncio.sleep(max(pause_s, PAUSE_PER_ATTEMPT * (clock() - began) if self._read_bytes else 0))
                pause_s = min(2 * pause_s, PAUSE_S_MAX)
        finally:
            if not self._installing:
                await self._stores.abandon()

    async def _attempt(self) -> Life | None:
        """Returns None if there is no backup, and none is needed."""
        restore, self._backup = self._settings.restore, None
        try:
            backup = await _in_thread(lambda: _find(restore))
        except EmptyPrefixError as error:
            if not restore.or_empty:
                raise
            if not self._found_none:
                self._tell("NothingToRestore", f"{error}; [restore] or_empty allows an empty cluster")
            self._found_none = True
            return None
        self._backup, self._found_none = backup, False
        self._entries_left = backup.tail.version - backup.tail.backup.index if backup.tail else 0
        more = f" and {self._entries_left:,} entries of the archive" if backup.tail else ""
        self._tell("Restoring", f"restoring {backup.name}{more}")
        return await self._fill(backup)

    async def _fill(self, backup: Backup) -> Life:
        settings, clock = self._settings, self._consensus.clock
        engine = await self._stores.begin()
        incoming, chunks, told_at = Import(engine), backup.chunks(self._advanced), clock()
        while chunk := await _in_thread(lambda: next(chunks, b"")):
            incoming.take(chunk)
            await _unstalled(lambda: list(incoming.rest()))
            if clock() - told_at >= PROGRESS_S:
                told_at = clock()
                log.info("restoring", read_bytes=self._read_bytes, bytes=backup.size, rows=incoming.check.rows)
        source = whole(incoming.check)
        if backup.tail is not None:
            source = await self._replay(Replay(engine, source), backup.tail)
        incarnation = self._consensus.standing.incarnation
        keep, closed = settings.restore.keep_expired, settings.forms_closed
        above = await _in_thread(backup.highest_version)
        life = await _unstalled(
            lambda: begin_life(engine, source, backup.tail, above, incarnation, keep_expired=keep, closed=closed)
        )
        await _unstalled(lambda: life.record(engine, self._nodes, backup.name))
        await self._stores.seal()
        if remark := await _in_thread(lambda: backup.note_restored(first_index_of(life.cluster_id), self._nodes)):
            log.warning(remark)
        return life

    async def _replay(self, replay: Replay, tail: Tail) -> Manifest:
        clock = self._consensus.clock
        batches, told_at = tail.batches(replay.manifest), clock()
        while (entries := await _in_thread(lambda: next(batches, None))) is not None:
            for stalled in replay.take(entries):
                await asyncio.sleep(POLL_S if stalled else 0)
            self._entries_left -= len(entries)
            if clock() - told_at >= PROGRESS_S:
                told_at = clock()
                log.info("replaying the archive", entries_left=self._entries_left)
        return replay.manifest

    async def _install(self, manifest: Manifest, source: Manifest) -> None:
        assert self._backup is not None
        entrance = self._consensus.entrance
        await self._stores.commit(None)
        entrance.enter_restored(manifest, self._stores.engine)
        while entrance.entering:  # noqa: ASYNC110 - one sync of the log
            await asyncio.sleep(POLL_S)
        await self._stores.settle()
        self._tell(
            "Restored",
            f"restored {self._backup.name}, index {source.index} of cluster {source.cluster_id.hex()}, as the new "
            f"cluster {manifest.cluster_id.hex()}",
        )

    def _advanced(self, size: int) -> None:
        self._read_bytes += size

    def _failed(self, error: str) -> None:
        self._error, self._found_none = error, False
        log.error("the restore failed, and no cluster is formed; it is tried again", reason=error)
        if self._events is not None:
            self._events.add("RestoreFailed", f"no cluster is formed: {error}", warning=True)

    def _tell(self, reason: str, text: str) -> None:
        log.info(text)
        if self._events is not None:
            self._events.add(reason, text)


def _find(restore: Restore) -> Backup:
    """The files with the keys are read at each attempt: a Secret may be made or corrected after the pods."""
    directory = restore.credentials_directory
    secret = read_secret(Path(directory)) if directory else {}
    moment = None
    if restore.at is not None or restore.at_version is not None:
        moment = Moment(read_time_ms(restore.at) if restore.at and restore.at != END else None, restore.at_version)
    return find_backup(
        restore.source or "",
        identities=[Path(restore.identity_file)] if restore.identity_file else [],
        cloud_credentials=restore.cloud_credentials,
        environment={**os.environ, **secret},
        moment=moment,
        replay=True,
    )


async def _unstalled[T](write: Callable[[], T]) -> T:
    while True:
        try:
            return write()
        except WriteStalledError:
            await asyncio.sleep(POLL_S)


async def _in_thread[T](call: Callable[[], T]) -> T:
    """Like `asyncio.to_thread`, but an object store that does not answer cannot keep the process from ending."""
    return await asyncio.wrap_future(in_thread(call))
