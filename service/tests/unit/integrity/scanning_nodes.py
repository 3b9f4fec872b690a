"""Nodes that consist of a real scan and a real state machine. The test moves their clock, notes and log."""

import asyncio
import weakref

import structlog

from kvorum.core.cluster import Configuration, Member
from kvorum.integrity.scan import Scan
from kvorum.integrity.scan_node import NodeHost
from kvorum.integrity.scan_reader import Reader
from kvorum.integrity.scan_state import Replica
from kvorum.statemachine.rows.layout import CURRENT_DEFAULT
from tests.unit.statemachine.conftest import Store

HOUR_S = 3600
DAY_S = 24 * HOUR_S
KEYS = [b"%02d" % number for number in range(12)]


def members(*incarnations):
    return Configuration.of(Member(n, f"h{n}:9090", f"h{n}:7090", incarnation=i) for n, i in enumerate(incarnations))


class View:
    """Can be watched for its end."""

    def __init__(self, rows):
        self.get, self.iterate, self.close = rows.get, rows.iterate, rows.close


class Node:
    """Implements `scan_ports`, apart from the host."""

    def __init__(self, cluster, number):
        self.cluster, self.number = cluster, number
        self.store, self.store_name = Store(), "state"
        self.is_up, self.lags, self.hindrance, self.failure = True, False, None, None
        self.stops, self.views = {}, weakref.WeakSet()
        self.pieces = self.emptied = 0
        self.marked_store = None
        self.start()

    def start(self):
        cluster, logger = self.cluster, structlog.wrap_logger(structlog.ReturnLogger(), processors=[])
        host = NodeHost(cluster.folder / str(self.number))
        self.reader = Reader(DAY_S, self, self, host, clock=cluster.clock, logger=logger)
        self.scan = Scan(
            DAY_S, self, self.reader, host, mark=self, clock=cluster.clock, wall_ms=cluster.wall_ms, logger=logger
        )
        self.is_up = True

    async def stop(self):
        self.is_up = False
        await self.scan.stop()

    def apply(self):
        while not self.lags and self.applied_index() < self.last_index():
            self.store.one(self.cluster.log[self.applied_index()])
            self.stops.pop(self.applied_index(), lambda: None)()

    def lose(self, key):
        batch = self.store.engine.batch()
        batch.delete(CURRENT_DEFAULT + key)
        self.store.engine.write(batch)

    @property
    def status(self):
        return self.scan.status()["scan"]

    def members(self):
        return self.cluster.members if self.is_up else None

    def leader(self):
        return self.cluster.running[0].number

    def last_index(self):
        return len(self.cluster.log)

    def peers(self):
        return [node.number for node in self.cluster.running if node is not self]

    def send(self, peer, note):
        self.cluster.mail.append((self.number, self.cluster.nodes[peer], note))
        return True

    def replica(self):
        return Replica(self.number, 1, self.store_name)

    def obstacle(self):
        return self.hindrance

    def applied_index(self):
        return self.store.executor.applied_index

    def stop_at(self, index, reached):
        self.stops[index] = reached
        return self.stops.clear

    def view(self):
        if self.failure:
            raise self.failure
        self.pieces += 1
        self.views.add(view := View(self.store.engine.snapshot()))
        return view

    def report_if_damage(self, _error):
        return False

    def take_verdict(self, store, *, is_outvoted):
        self.marked_store = store if is_outvoted else None

    def empty_cache(self):
        self.emptied += 1
        yield from ()

    def check(self):
        yield 1

    def tables(self):
        return []

    def table_bytes(self):
        return 0


class Cluster:
    """The first running node leads."""

    def __init__(self, folder, size=3):
        self.folder, self.members = folder, members(*[1] * size)
        self.now_s = self.clock_error_s = 0
        self.log, self.mail = [Store.set(key, b"v") for key in KEYS], []
        self.nodes = [Node(self, number) for number in range(size)]
        for node in self.nodes:
            node.apply()

    @property
    def running(self):
        return [node for node in self.nodes if node.is_up]

    def clock(self):
        return self.now_s

    def wall_ms(self):
        return 1000 * (self.now_s + self.clock_error_s)

    async def after(self, seconds, until=lambda: False):
        """Move the clock, and then run with the clock stopped until nothing happens any more."""
        self.now_s += seconds
        for node in reversed(self.running):
            node.scan.look()
            self._deliver()
        while not until():
            self._deliver()
            for node in self.running:
                node.apply()
            if not (steps := [node.reader._task for node in self.running if node.reader._task]):
                return
            self.log.append(Store.NOOP)
            await asyncio.wait(steps)

    def _deliver(self):
        while self.mail:
            sender, node, note = self.mail.pop(0)
            if node.is_up:
                node.scan.note_received(sender, note)

    @property
    def outvoted(self):
        return [node.number for node in self.nodes if node.marked_store == node.store_name]

    def statuses(self, field):
        return [node.status[field] for node in self.running]
