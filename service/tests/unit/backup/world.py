"""A store, a clock and one-node clusters in memory, for the real saves, archiver and restores to work on."""

import io
import json
from concurrent.futures import Future
from contextlib import contextmanager, nullcontext
from datetime import datetime
from types import SimpleNamespace
from zlib import crc32

from kvorum.admin.client import AdminError
from kvorum.app.administration.last_backup import BackupRecord, record_of, record_of_archive
from kvorum.backup.folders import PlaceError, name_is_taken
from kvorum.core.cluster import Configuration, Member
from kvorum.core.cluster_version import NEWEST, encode_version
from kvorum.core.codec import TAG_BYTES, encode_operation
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.operations import AccessChange, AtomicCommit, Mutation, MutationKind
from kvorum.core.snapshot import Manifest
from kvorum.security.accounts import LAST_BACKUP
from kvorum.statemachine.executor import KvStoreExecutor
from kvorum.statemachine.upkeep.transfer import Export, Import
from kvorum_sim.memory_engine import MemoryEngine

MEMBERS = Configuration.of([Member(0, "node:1", "node:2", incarnation=7)])
PLACE = "memory/"


def at_once(call):
    """In place of a thread."""
    outcome = Future()
    try:
        outcome.set_result(call())
    except PlaceError as problem:
        outcome.set_exception(problem)
    return outcome


class Store:
    """A `Folder`. It may be full, carry a change out and lose its answer, or acknowledge a piece and drop it."""

    def __init__(self, world, path=""):
        self.world, self.path = world, path

    def show(self, name):
        return PLACE + self.path + name

    def _inside(self):
        return {name[len(self.path) :]: data for name, data in self.world.objects.items() if name.startswith(self.path)}

    def sizes(self):
        return {name: len(data) for name, data in self._inside().items() if "/" not in name}

    def folders(self):
        return sorted({name.partition("/")[0] for name in self._inside() if "/" in name})

    def size(self, name):
        return self.sizes().get(name)

    def below(self, name):
        return Store(self.world, f"{self.path}{name}/")

    def read(self, name):
        if self.path + name not in self.world.objects:
            raise PlaceError(self.show(name) + " cannot be read: no such object")
        yield self.world.objects[self.path + name]

    def write(self, name, pieces, *, replace):
        if not replace and self.size(name) is not None:
            raise name_is_taken(self.show(name))
        self.put(name, b"".join(pieces))

    def put(self, name, data):
        if self.world.trouble == "full":
            raise PlaceError(self.show(name) + " cannot be written: the store is full")
        if self.world.trouble == "forgetful" and ".log." in name and self.world.chance.random() < 0.5:
            return
        self.world.objects[self.path + name] = data
        if self.world.trouble == "lossy" and self.world.chance.random() < 0.5:
            raise PlaceError(self.show(name) + " cannot be written: timed out")

    def delete(self, *names):
        gone = {self.path + name for name in names}
        self.world.objects = {key: data for key, data in self.world.objects.items() if key not in gone}

    def prune(self):
        pass


class Cluster:
    """Each write adds a random number to one key, so its value tells one history from any other."""

    def __init__(self, world, cluster_id, engine):
        self.world, self.cluster_id, self.store = world, cluster_id, KvStoreExecutor(engine)
        self.entries, self.first_index, self.time_ms = {}, self.applied_index + 1, world.now_ms
        self.past = [(world.now_ms, self.applied_index, self.value)]
        """Time, version and value after each entry."""
        world.clusters.append(self)

    @classmethod
    def formed(cls, world):
        engine, first = MemoryEngine(), 1000 * world.now_ms
        KvStoreExecutor(engine).begin(first)
        cluster = cls(world, first.to_bytes(8) + bytes(8), engine)
        cluster.append(EntryKind.CLUSTER_VERSION, encode_version(NEWEST))
        return cluster

    def copy(self):
        """Of its volume: the same id and term."""
        engine = MemoryEngine()
        Import(engine).take_all(self.chunks())
        other = Cluster(self.world, self.cluster_id, engine)
        other.entries, other.past = dict(self.entries), [*self.past]
        other.first_index, other.time_ms = self.first_index, self.time_ms
        return other

    @property
    def applied_index(self):
        return self.store.applied_index

    @property
    def value(self):
        return self.store.get(b"", b"sum")

    @property
    def record(self):
        return BackupRecord(self.store, self, self)

    def append(self, kind, payload):
        self.time_ms = self.world.now_ms = self.world.now_ms + 1000
        entry = Entry.create(self.applied_index + 1, 3, kind, self.time_ms, payload)
        self.store.apply_group([entry])
        self.entries[entry.index] = entry
        self.past.append((self.time_ms, entry.index, self.value))

    def do(self, operation):
        self.append(EntryKind.COMMAND, bytes(TAG_BYTES) + encode_operation(operation))

    def write(self):
        self.do(AtomicCommit(0, (Mutation(MutationKind.ADD, b"", b"sum", self.world.chance.randbytes(8)),)))

    def read(self, first, last, _bytes=0):
        return [self.entries[index] for index in range(first, last + 1)]

    def chunks(self):
        configured = Entry.create(1, 1, EntryKind.CONFIGURATION, 0, MEMBERS.encode())
        manifest = Manifest(self.cluster_id, self.applied_index, 3, self.time_ms, configured)
        return filter(None, Export(self.store.view(), manifest).chunks())


class World:
    """It is also the client of the HTTP port, behind which `cluster` answers."""

    endpoints, http_endpoints = "node:9090", None

    def __init__(self, chance, monkeypatch):
        self.chance, self.now_ms, self.objects, self.trouble, self.clusters = chance, 1_800_000_000_000, {}, None, []
        self.prefix, self.cluster = Store(self), Cluster.formed(self)
        for name in ("archiver.copier.monotonic", "archiver.keeper.monotonic", "archiver.keeper.time"):
            monkeypatch.setattr(f"kvorum.{name}", self.now_s)
        for name, value in {
            "cli.snapshot_save.time": self.now_s,
            "cli.snapshot_save.monotonic": self.now_s,
            "cli.snapshot_save.print_summary": lambda *_: None,
            "app.administration.last_backup._now_ms": lambda: self.now_ms,
            "backup.destination.datetime": SimpleNamespace(now=lambda zone: datetime.fromtimestamp(self.now_s(), zone)),
            "backup.destination.locate": self.locate,
            "backup.source.locate": self.locate,
            "backup.source.read_identities": list,
            "backup.threads.in_thread": at_once,
            "cli.snapshot_save.progress": lambda _: nullcontext(lambda *_: None),
            "backup.archive_writer.SHELF_PIECES": 6,
            "restore.new_cluster.time": SimpleNamespace(time_ns=lambda: self.now_ms * 10**6),
            "restore.new_cluster.secrets": SimpleNamespace(randbelow=chance.randrange),
        }.items():
            monkeypatch.setattr(f"kvorum.{name}", value)

    def now_s(self):
        return self.now_ms / 1000

    def locate(self, place, **_):
        return self.prefix, place.removeprefix(PLACE)

    def admin(self, _timeout_s, _https=None):
        return self

    @contextmanager
    def open(self, _method, path):
        cluster = self.cluster
        if path.partition("?")[0] == "/snapshot":
            yield io.BytesIO(b"".join(cluster.chunks()))
            return
        applied = cluster.applied_index
        after = int(path.partition("=")[2] or applied)
        crc = crc32(cluster.entries[after].record) if cluster.first_index <= after <= applied else 0
        entries = cluster.read(after + 1, applied) if cluster.first_index <= after + 1 else []
        head = {"cluster_id": cluster.cluster_id.hex(), "applied": applied, "time_ms": self.now_ms, "crc": crc}
        headers = {"Kvorum-Log": json.dumps(head | cluster.record.for_archiver())}
        yield SimpleNamespace(headers=headers, read=lambda: b"".join(entry.record for entry in entries))

    def post(self, path, report):
        cluster, renew = self.cluster, record_of if path == "/admin/backup" else record_of_archive
        try:
            record = renew(report, cluster.cluster_id, cluster.store.access.records.get(LAST_BACKUP, b""))
        except ValueError as problem:
            raise AdminError(str(problem), "INVALID_ARGUMENT") from problem
        cluster.do(AccessChange(cluster.store.access.version, closed=False, records=((LAST_BACKUP, record),)))
