"""
Restores to random moments of a load during which leaders, the archiver and the object store are killed.

Each restored cluster must hold exactly what the clients' own record of their acknowledged commits gives. Then one
entry is taken out of the archive, which a restore must refuse; and one is blanked, which the comparison must notice.
"""

import asyncio
import itertools
import random
import sys
import time
from collections import Counter
from contextlib import suppress
from typing import Final, NamedTuple

from pyrage import x25519

from bench.clusters import BenchError, Kvorum
from bench.runner import Harness, Parser
from bench.verdicts import at_least, at_most
from kvorum.backup.archive import History, histories
from kvorum.backup.archive_pieces import encode_piece, open_piece
from kvorum.backup.envelope import sealed
from kvorum.backup.places import locate
from kvorum.config.moment import show_time
from kvorum.core.entries import Entry, EntryKind
from kvorum.testing import LocalCluster, Process
from kvorum_client import ConflictError, KvorumClient, TransactionTooOldError, UnavailableError
from tests.support.object_store import BUCKET, MISSING, WEED, Weed

KVORUM: Final = [sys.executable, "-m", "kvorum"]
KEYS: Final = 500
WRITERS: Final = 8
PATIENCE_S: Final = 120.0
CLOCK_MS: Final = 1000
"""How far the time of an entry may be from the machine's."""


class Commit(NamedTuple):
    """What a client knows of a commit that was acknowledged. Each also adds 1 to the key `count`."""

    version: int
    sent_ms: float
    acknowledged_ms: float
    cleared: bytes | None
    """A prefix, before the writes."""
    writes: dict[bytes, bytes | None]


def state_at(record: list[Commit], version: int) -> dict[bytes, bytes]:
    """The keys after the commits up to a version, worked out without kvorum."""
    state: dict[bytes, bytes | None] = {}
    commits = sorted(each for each in record if each.version <= version)
    for commit in commits:
        if commit.cleared:
            state = {key: value for key, value in state.items() if not key.startswith(commit.cleared)}
        state |= commit.writes
    state[b"count"] = len(commits).to_bytes(8, "little") if commits else None
    return {key: value for key, value in state.items() if value is not None}


async def write(client: KvorumClient, chance: random.Random, record: list[Commit], stop: asyncio.Event) -> None:
    """Commit until told to stop. Some commits read first, so that the log also holds refused ones."""
    while not stop.is_set():
        keys = [b"k%03d" % key for key in chance.sample(range(KEYS), 4)]
        cleared = keys[0][:3] if chance.random() < 0.02 else None
        writes = {key: chance.randbytes(chance.choice((8, 200))) if chance.random() < 0.8 else None for key in keys}
        with suppress(ConflictError, TransactionTooOldError, UnavailableError):
            transaction = client.transaction()
            if chance.random() < 0.2:
                await transaction.get(keys[1])
            if cleared:
                transaction.clear_range(cleared, cleared + b"\xff")
            for key, value in writes.items():
                transaction.delete(key) if value is None else transaction.set(key, value)
            transaction.add(b"count", 1)
            sent_ms = time.time() * 1000
            version = await transaction.commit()
            record.append(Commit(version, sent_ms, time.time() * 1000, cleared, writes))


class Campaign:
    """One cluster with its archiver, and the clusters that are restored from it."""

    def __init__(self, harness: Harness, weed: Weed | None) -> None:
        self.options, self.folder, self.weed = harness.options, harness.folder, weed
        self.settings = f'[consensus]\nalgorithm = "{self.options.algorithm}"\n[mvcc]\nretention_seconds = 5\n'
        self.cluster = harness.enter(Kvorum(self.folder, self.settings))
        self.variables = weed.variables if weed else {}
        self.prefix = f"s3://{BUCKET}/moments/" if weed else f"{self.folder}/backups/"
        self.key, self.identity = x25519.Identity.generate(), self.folder / "identity"
        self.identity.write_text(f"{self.key}\n")
        flags = ["--every", "1s", "--backup-every", "20s", "--encrypt-to", str(self.key.to_public())]
        flags += ["--endpoints", ",".join(self.cluster.endpoints)]
        self.archiver = Process(KVORUM, ["archive", self.prefix, *flags], self.folder / "archiver.out")
        self.archiver.environment = self.variables
        self.record: list[Commit] = []
        self.faults = Counter[str]()
        self._numbers = itertools.count()

    def history(self) -> History:
        """As it is now."""
        return histories(locate(self.prefix, environment=self.variables)[0])[0]

    def archived(self, version: int = 0) -> None:
        """Wait until a node says that a restore reaches this version."""

        def reaches() -> bool:
            window = (self.cluster.nodes[0].status().get("archive") or {}).get("window")
            return bool(window) and window["last"] >= version

        self.cluster.wait(reaches, f"archive up to version {version}", PATIENCE_S)

    async def load(self) -> None:
        """Each victim stays dead for some commits, and as many follow its return."""
        stop, options = asyncio.Event(), self.options

        async def commits() -> None:
            goal, end = len(self.record) + options.commits, time.monotonic() + PATIENCE_S
            while len(self.record) < goal:
                if time.monotonic() > end or any(each.done() for each in writers):
                    raise BenchError("the writers do not get on")
                await asyncio.sleep(0.02)

        async with KvorumClient(self.cluster.endpoints, timeout_s=PATIENCE_S) as client:
            chances = [random.Random(f"{options.seed}/{number}") for number in range(WRITERS)]
            writers = [asyncio.create_task(write(client, chance, self.record, stop)) for chance in chances]
            try:
                await commits()
                for fault in ["leader", "archiver", *(["store"] if self.weed else [])] * options.rounds:
                    leader = self.cluster.endpoints.index(await asyncio.to_thread(lambda: self.cluster.leader))
                    victim = {"leader": self.cluster.nodes[leader], "archiver": self.archiver}.get(fault) or self.weed
                    if victim is None or not victim.running:
                        raise BenchError(f"the {fault} ended by itself:\n{victim and victim.tail()}")
                    victim.kill()
                    await commits()
                    await asyncio.to_thread(victim.serve if isinstance(victim, Weed) else victim.start)
                    await commits()
                    self.faults[fault] += 1
            finally:
                stop.set()
                await asyncio.gather(*writers)

    def restore(self, source: str, moment: dict[str, object], *, by_node: bool) -> tuple[int, dict[bytes, bytes]]:
        """The version that a new cluster says it has come from, and its keys. The node restores, or the command."""
        lines = {"from": source, "identity_file": str(self.identity), **moment}
        wanted = "[restore]\n" + "".join(f"{name} = {value!r}\n" for name, value in lines.items()) if by_node else ""
        with LocalCluster(self.folder / f"new{next(self._numbers)}", size=1, settings=self.settings + wanted) as new:
            [node] = new.nodes
            node.environment = self.variables
            if not by_node:
                flags = [f"--{name.replace('_', '-')}={value}" for name, value in moment.items()]
                flags += [f"--identity={self.identity}", f"--config={new.config}", "--node-id=0"]
                command = Process(KVORUM, ["snapshot", "restore", source, *flags], new.directory / "restore.out")
                command.environment = self.variables
                command.start()
                if command.wait():
                    raise RefusedError(command.text)
            new.start()
            new.leader(PATIENCE_S)
            return node.status()["restored_from"]["index"], asyncio.run(_keys(new.endpoints))

    def plant(self, version: int, *, blank: bool) -> None:
        """Write the pieces with this entry anew, with good checksums: without it, or with an empty one instead."""
        history = self.history()
        for piece in [each for each in history.pieces(version) if each.first <= version]:
            shelf = history.folder.below(str(piece.shelf))
            stored = b"".join(shelf.read(piece.name))
            crc_before, entries = open_piece(stored, piece.name, history.cluster_id, piece, [self.key])
            lost = entries.pop(version - piece.first)
            if blank:
                entries.insert(
                    version - piece.first, Entry.create(version, lost.term, EntryKind.NOOP, lost.time_ms, b"")
                )
            content = encode_piece(history.cluster_id, piece, crc_before, [each.record for each in entries])
            shelf.put(piece.name, b"".join(sealed(content, [self.key.to_public()])))

    def planted_losses_caught(self, chance: random.Random) -> int:
        """Of two."""
        history = self.history()
        ends = {piece.last for piece in history.pieces()}
        version = chance.choice([each.version for each in self.record if each.version not in ends])
        first, moment = self.prefix + history.backups[0].name, {"at_version": version}
        self.plant(version, blank=True)
        caught = int(self.restore(first, dict(moment), by_node=False)[1] != state_at(self.record, version))
        self.plant(version, blank=False)
        try:
            self.restore(first, dict(moment), by_node=False)
        except RefusedError as refusal:
            print(f"without version {version}: {refusal}")
            caught += "an entry is missing" in str(refusal)
        return caught


class RefusedError(BenchError):
    """`kvorum snapshot restore` has failed."""


async def _keys(endpoints: list[str]) -> dict[bytes, bytes]:
    async with KvorumClient(endpoints, timeout_s=PATIENCE_S) as client:
        return {key: value async for key, value in client.scan(b"", b"\xff")}


def add_options(parser: Parser) -> None:
    """The load, the faults and the moments."""
    parser.add_argument("--algorithm", default="raft", choices=("raft", "paxos"))
    parser.number("--moments", 20, "besides the archive's end")
    parser.number("--rounds", 3, "how often each kind of process is killed")
    parser.number("--commits", 1000, "between a kill and a start, and after that")
    parser.number("--seed", 0, zero=True)
    parser.flag("--directory", "archive to a directory instead of SeaweedFS")


def judge(harness: Harness, campaign: Campaign) -> None:
    """Restore to times and to versions, by command and by setting."""
    chance, record = random.Random(harness.options.seed), campaign.record
    last, windows = max(record), campaign.history().windows
    span_ms = max(min(record).acknowledged_ms, windows[0].since_ms), min(last.sent_ms, windows[-1].until_ms)
    version, keys = campaign.restore(campaign.prefix, {}, by_node=True)
    wrong, off_ms = int(version < last.version or keys != state_at(record, last.version)), 0.0
    for number in range(harness.options.moments):
        time_ms, wanted = int(chance.uniform(span_ms[0], max(span_ms))), chance.choice(record).version
        moment: dict[str, object] = {"at_version": wanted} if number % 2 else {"at": show_time(time_ms)}
        version, keys = campaign.restore(campaign.prefix, moment, by_node=number % 4 in {1, 2})
        is_right = keys == state_at(record, version) and moment.get("at_version", version) == version
        wrong += not is_right
        if "at" in moment:
            early = [each.sent_ms - time_ms for each in record if each.version <= version]
            late = [time_ms - each.acknowledged_ms for each in record if each.version > version]
            off_ms = max(off_ms, *early, *late)
        print(f"{moment}: version {version}, {len(keys)} keys, {'equal' if is_right else 'DIFFERENT'}", flush=True)
    harness.verdicts += [
        at_most("restores that differ from the record", wrong, 0),
        at_least("planted losses that were caught", campaign.planted_losses_caught(chance), 2),
        at_most("ms by which a commit is on the wrong side of a time", off_ms, CLOCK_MS),
    ]


def run(harness: Harness) -> None:
    """Load, then restore."""
    if WEED is None and not harness.options.directory:
        raise BenchError(MISSING)
    weed = None if harness.options.directory else Weed(harness.folder / "weed")
    campaign = Campaign(harness, weed)
    try:
        if weed:
            weed.serve()
        campaign.archiver.start()
        campaign.archived()
        asyncio.run(campaign.load())
        campaign.archived(max(campaign.record).version)
        campaign.archiver.kill()
        for node in campaign.cluster.nodes:
            node.kill()
        history = campaign.history()
        print(f"{len(campaign.record):,} commits; killed: {dict(campaign.faults)}; {len(history.backups)} backups")
        print(history.restorable(), flush=True)
        judge(harness, campaign)
    finally:
        campaign.archiver.kill()
        if weed:
            weed.kill()
