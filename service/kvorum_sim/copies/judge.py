"""
A key that a sound majority has held stays readable, unless somebody has forced a change.

The judge reads the disks. It takes no node's word for which copy is sound.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum_sim.copies.keys import KEPT, row_of
from kvorum_sim.marks import names_verdict
from kvorum_sim.probes import CopyProbe
from kvorum_sim.volume import table_of

if TYPE_CHECKING:
    from kvorum.core.ids import Incarnation, NodeId
    from kvorum_sim.memory_engine import MemoryEngine
    from kvorum_sim.node_disk import Disk
    from kvorum_sim.world import World

LOOK_S: Final = 0.02

_ROWS: Final = {key: (row_of(key), table_of(row_of(key))) for key in KEPT}


def unreadable_keys(engine: MemoryEngine) -> list[bytes]:
    """The kept keys that a store has lost, or holds in a corrupt table."""
    return [key for key, (row, table) in _ROWS.items() if not engine.holds(row) or table in engine.folder.corrupt]


class Judge:
    """Looks at all disks many times a second, from its creation on."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.is_decided = False
        """A scan has compared all voters since the last loss, and a majority of them had all keys."""
        self.forced: set[NodeId] = set()
        """The nodes that an operator has tried to remove or replace by force."""
        self.unmounted: dict[NodeId, Disk] = {}
        """Disks that will come back."""
        self.has_given_up = False
        """The last sound copy has gone, and that is not the product's fault."""
        self._sound = self.sound_voters()
        self._with_loss: set[tuple[Incarnation, int]] = set()
        self._outvoted: set[tuple[Incarnation, int]] = set()
        self._look_again()

    def sound_voters(self) -> list[NodeId]:
        """The voters whose disks can give every kept key, whether or not their nodes run."""
        world, sound = self._world, []
        for member in world.members().members:
            unmounted = self.unmounted.get(member.node_id)
            disk = unmounted or world.disk(member.node_id)
            engine = unmounted.engine if unmounted else world.engine(member.node_id)
            if member.voter and member.incarnation == disk.incarnation and not unreadable_keys(engine):
                sound.append(member.node_id)
        return sound

    def plant_loss(self, node_id: NodeId, key: bytes) -> None:
        """Take a key out of one store. Until a scan has decided, nothing can keep that loss from spreading."""
        self._world.losses.plant(self._world.engine(node_id), row_of(key))
        self._with_loss.add(self._store_of(node_id))
        self.is_decided = False

    def _store_of(self, node_id: NodeId) -> tuple[Incarnation, int]:
        return self._world.disk(node_id).incarnation, self._world.folder(node_id).number

    def _look_again(self) -> None:
        self.look()
        self._world.loop.call_later(LOOK_S, self._look_again)

    def look(self) -> None:
        """End the run if a rule is broken."""
        world = self._world
        if self.has_given_up:
            return
        for node_id in world.node_ids:
            # A first store is empty until the log has filled it.
            is_filled = world.folder(node_id).number or self._store_of(node_id) in self._with_loss
            if is_filled and world.losses.affect(world.engine(node_id)):
                self._judge_spread(node_id)
                self._judge_mark(node_id)
        self._judge_last_copy()

    def _judge_spread(self, node_id: NodeId) -> None:
        world, store = self._world, self._store_of(node_id)
        if store in self._with_loss:
            return
        if self.is_decided:
            keys = unreadable_keys(world.engine(node_id))
            world.violated(f"a snapshot has taken {keys} from node {node_id}, although a scan had found the loss")
        self._with_loss.add(store)
        world.losses.may_have_majority = True
        world.probes[CopyProbe.SPREAD_UNNOTICED] += 1

    def _judge_mark(self, node_id: NodeId) -> None:
        world, store = self._world, self._store_of(node_id)
        if names_verdict(world.folder(node_id).mark):
            self._outvoted.add(store)
        elif store in self._outvoted and not (self.forced or world.losses.may_have_majority):
            world.violated(f"node {node_id} has forgotten that it is outvoted, although it still lacks a key")

    def _judge_last_copy(self) -> None:
        world = self._world
        before, self._sound = self._sound, self.sound_voters()
        if self._sound:
            return
        if self.forced.isdisjoint(before) and not world.losses.may_have_majority:
            lacking = {voter: unreadable_keys(world.engine(voter)) for voter in world.members().voters}
            world.violated(f"the last sound copy, on node {before[0]}, is given up; the voters cannot read {lacking}")
        self.has_given_up = True
        world.probes[CopyProbe.LOST_BY_FORCE] += not self.forced.isdisjoint(before)
