"""
Remembers that this node's data is damaged, and keeps the node voting (docs/design.md#damaged-nodes).

The mark is a file in the store's directory. So it goes with the store: into a copy of the volume, and away when a
snapshot replaces the store. Earlier releases ignore the file.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
from typing import TYPE_CHECKING, Final

from kvorum.consensus.sickness.judge import Verdict
from kvorum.core._damage import damage_behind
from kvorum.core.algorithms import ALGORITHMS
from kvorum.core.errors import StorageFailedError
from kvorum.core.status import Sickness
from kvorum.observe.metrics import gauge
from kvorum.observe.sickness import advise_on_damage
from kvorum.storage.layout import DAMAGE_MARK
from kvorum.storage.ownership import sync_directory
from kvorum.storage.pin import explained

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from structlog.typing import FilteringBoundLogger

    from kvorum.config.settings import Settings
    from kvorum.consensus.consensus import Consensus
    from kvorum.observe.metrics import Metric
    from kvorum.storage.data_directory import DataDirectory

_UNKNOWN_CAUSE: Final = f"the store's file {DAMAGE_MARK} does not say what was found"
_STORE_OF_TABLE: Final = re.compile(r"/(state[.0-9]*)/[0-9]+\.sst")


def with_advice(error: BaseException, settings: Settings) -> BaseException:
    """For damage, an error that says what to do. Any other error stays as it is."""
    if (cause := damage_behind(error)) is None:
        return error
    return StorageFailedError(f"the data of this node is damaged: {explained(cause)}; {_advice(settings)}")


def _advice(settings: Settings) -> str:
    return advise_on_damage(settings.pod, settings.node_id)


class Damage:
    """Whoever fails to read the store or the log shows the error to `notice`."""

    def __init__(
        self, settings: Settings, directory: DataDirectory, consensus: Consensus, logger: FilteringBoundLogger
    ) -> None:
        self._settings = settings
        self._directory = directory
        self._standing = consensus.standing
        self._upkeep = consensus.upkeep
        self._logger = logger
        self._store = directory.state_path
        """The store to which the mark belongs."""
        self._is_durable = True
        consensus.applier.survives = self._survives_without_applying
        consensus.upkeep.is_damage = consensus.snapshots.is_damage = consensus.timekeeper.is_damage = self.notice
        cause = self._read()
        self._was_marked_at_start = cause is not None
        if cause is not None:
            self._announce(cause)

    def notice(self, error: BaseException) -> bool:
        """Whether damage has caused an error. If so, the store is marked."""
        if (cause := damage_behind(error)) is None:
            return False
        cause = explained(cause)
        # A long read may still use a store that a snapshot has replaced.
        named = _STORE_OF_TABLE.search(cause)
        if named is None or named[1] == self._directory.state_path.name:
            self.mark(cause)
        return True

    @contextlib.contextmanager
    def tolerated(self) -> Iterator[None]:
        """Leave a block early if it meets damage."""
        try:
            yield
        except Exception as error:
            if not self.notice(error):
                raise

    def mark(self, cause: str) -> None:
        """Mark the store, unless it is marked already."""
        if self._standing.damage is None:
            self._store, self._is_durable = self._directory.state_path, False
            self._announce(cause)
            self._write()

    def look(self) -> None:
        """Forget the mark of a store that was replaced. Write a mark that the disk has refused so far."""
        standing = self._standing
        if standing.damage is None or standing.installing:
            return
        if self._store != self._directory.state_path:
            standing.forget_damage()
            self._upkeep.is_off = False
            self._logger.info("a snapshot has replaced the damaged store")
        elif not self._is_durable:
            self._write()

    def status(self) -> dict[str, object]:
        """For the status page; empty without damage."""
        if self._standing.damage is None:
            return {}
        return {"damage": {"cause": self._standing.damage, "advice": _advice(self._settings)}}

    def metrics(self) -> Iterable[Metric]:
        """Whether the store is marked."""
        text = "1 if this node has found damage in its files. The value stays until the node's data is replaced."
        yield gauge("kvorum_node_damaged", text, self._standing.damage is not None)

    def _survives_without_applying(self, error: BaseException) -> bool:
        """Whether the node lives on after the store has failed to take a write. It does so for the sake of its vote."""
        if not self.notice(error):
            return False
        can_hand_over = ALGORITHMS[self._settings.consensus.algorithm].takes_changes
        # An outage of the storage can fail reads on all nodes, and pass. Only a restart lets the store write again.
        restart_may_help = os.strerror(errno.EIO) in str(error) and not self._was_marked_at_start
        if self._standing.is_sole_voter or not can_hand_over or restart_may_help:
            raise with_advice(error, self._settings) from error
        self._standing.get_stuck()
        self._logger.error("the damaged store takes no more writes: this node votes, but serves no client")
        return True

    def _announce(self, cause: str) -> None:
        self._standing.damage = cause
        self._upkeep.is_off = True
        if not self._standing.has_peers:  # such a node has no judge
            self._standing.verdict = Verdict(Sickness.DAMAGED, ails=True)
        self._logger.error("the data of this node is damaged", cause=cause, advice=_advice(self._settings))

    def _read(self) -> str | None:
        try:
            text = self._directory.pin.route(self._store / DAMAGE_MARK).read_text("utf-8", "replace")
        except FileNotFoundError:
            return None
        except OSError:
            return _UNKNOWN_CAUSE
        return text.strip() or _UNKNOWN_CAUSE

    def _write(self) -> None:
        path = self._directory.pin.route(self._store / DAMAGE_MARK)
        with contextlib.suppress(OSError), path.open("w", encoding="utf-8", errors="replace") as file:
            print(self._standing.damage, file=file, flush=True)
            os.fsync(file.fileno())
            sync_directory(path.parent)
            self._is_durable = True
