"""An operator who saves, archives and restores in a `World`."""

import random
import threading
from contextlib import suppress
from datetime import timedelta

import pyrage

from kvorum.archiver import copier, keeper
from kvorum.archiver.nodes import Nodes
from kvorum.backup.archive import Listing
from kvorum.backup.catalogue import Moment
from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.destination import Destination
from kvorum.backup.retention import Retention
from kvorum.backup.source import find_backup
from kvorum.cli.output import OutputFormat
from kvorum.cli.snapshot_save import SaveCommand
from kvorum.restore.new_cluster import begin_life, whole
from kvorum.restore.replay import Replay
from kvorum.statemachine.executor import KvStoreExecutor
from kvorum.statemachine.upkeep.transfer import Import
from kvorum_sim.memory_engine import MemoryEngine
from tests.unit.backup.world import MEMBERS, PLACE, Cluster, World

KEYS = [None, pyrage.x25519.Identity.generate(), pyrage.x25519.Identity.generate()]
SAVES_RULES = [Retention(1), Retention(4), Retention(None, timedelta(seconds=1200))]


class Operator:
    """The steps of a life, and what must hold after each."""

    def __init__(self, seed, monkeypatch):
        self.chance = random.Random(seed)
        self.world, self.key, self.archiver, self.aside = World(self.chance, monkeypatch), None, None, []
        self.archivers_rule = Retention(
            self.chance.choice([None, 3]), timedelta(seconds=self.chance.choice([400, 2000]))
        )
        self.saves_rule = self.chance.choice(SAVES_RULES)
        self.backup_every = timedelta(seconds=self.chance.choice([300, 3000]))
        self.declared, self.is_simple, self.highest = set(), True, 0

    @property
    def recipients(self):
        return [str(self.key.to_public())] if self.key else []

    def write(self):
        for _ in range(self.chance.randint(1, 8)):
            self.world.cluster.write()

    def wait(self):
        self.world.now_ms += self.chance.choice([10, 100, 500]) * 1000

    def save_unchecked(self):
        rule = self.saves_rule
        age = rule.age and f"{rule.age.total_seconds():.0f}s"
        flags = {"force": False, "cloud": False, "take_over": False}
        command = SaveCommand(PLACE, self.recipients, rule.count, age, OutputFormat.JSON, **flags)
        command.from_cluster(self.world, stale=False)

    def save(self):
        rule = self.saves_rule
        with suppress(SystemExit):
            self.save_unchecked()
            self.declared.add(rule)
            if not self.world.cluster.record.status()["last_backup"].get("doubtful") and not self.world.trouble:
                self.must_give_the_cluster("the save")

    def other_job_saves(self):
        own, self.saves_rule = self.saves_rule, self.chance.choice(SAVES_RULES)
        self.save()
        self.saves_rule = own

    def start(self):
        """Also in place of one that is killed."""
        nodes, to = Nodes(["node"], self.world.admin), Destination(PLACE, encrypt_to=self.recipients)
        self.archiver = (
            copier.Copier(nodes, to.folder, to.recipients, to.keys),
            keeper.Keeper(nodes, to, self.archivers_rule, self.backup_every, threading.Event()),
        )
        self.archiver[0].round()

    def stop(self):
        grace_s = self.chance.choice([0, 10])
        if self.archiver:
            (copying, keeping), self.archiver = self.archiver, None
            copying.round(flush=True)
            if copying.failure is None and keeping.verdict(copying.run, grace_s) is None:
                self.must_give_the_cluster("the exit code")

    def rounds(self, count=1):
        copying, keeping = self.archiver or (None, None)
        for _ in range(count if copying else 0):
            copying.round()
            if copying.run:
                keeping.round(copying.run)
            copying.round()
            self.world.now_ms += 1000

    def settle(self):
        """Give the archiver the time to look. Then green means restorable, and anything else has a stated cause."""
        if not self.archiver:
            return
        self.world.now_ms += int(keeper.PAUSE_S_MAX if self.archiver[1]._pause_s else keeper.LOOK_S) * 1000
        self.rounds(5)
        status = self.world.cluster.record.status()
        archive = status.get("archive")
        has_cause = archive["failure"] or archive.get("doubtful") if archive else None
        if archive and archive["window"] and not archive["behind_ms"] and not has_cause:
            self.must_give_the_cluster("the status")
            self.declared |= set() if self.world.trouble else {self.archivers_rule}
        elif not self.world.trouble:
            assert has_cause, f"nothing says why the archive is not green: {status}"
            assert not self.is_simple, f"one cluster with one log is not green: {status}"

    def change_key(self):
        others = [each for each in KEYS if each is not self.key]
        self.key = self.chance.choice(others)
        if self.key is None and any(each.encrypted for each in Listing(self.world.prefix).backups):
            self.key = others[-1]  # the prefix takes no plain file
        if self.archiver:
            self.does("start settle")

    def restore(self, source=None):
        """At the same addresses; the cluster that ran there is put aside."""
        names = [each.name for each in Listing(self.world.prefix).backups]
        source = source or PLACE + self.chance.choice(["", self.chance.choice([*names, ""])])
        with suppress(SnapshotFileError):
            backup, engine, manifest = self.restored(source)
            life = begin_life(
                engine, manifest, backup.tail, backup.highest_version(), 7, keep_expired=True, closed=False
            )
            life.record(engine, MEMBERS, backup.name)
            self.aside.append(self.world.cluster)
            self.world.cluster, self.is_simple = Cluster(self.world, life.cluster_id, engine), False
            first = self.world.cluster.applied_index
            assert first > max(self.highest, self.world.clusters[0].applied_index), "fencing tokens fall"
            if backup.note_restored(first, MEMBERS) is None:
                self.highest = first

    def run_steadily(self):
        """For long enough that retention has to choose."""
        for _ in range(3):
            self.does("write rounds")
            kept = self.kept()
            self.world.now_ms += 120_000
            self.does("settle save")
            self.must_have_kept(*kept)

    def copy_volume(self):
        self.aside.append(self.world.cluster.copy())

    def move_back(self):
        """A cluster that was given up, or the copy of a volume."""
        if self.aside:
            self.aside.append(self.world.cluster)
            self.world.cluster, self.is_simple = self.aside.pop(self.chance.randrange(len(self.aside) - 1)), False

    def give_up_a_restore(self):
        before = self.world.cluster
        self.does("restore write settle")
        self.aside.append(self.world.cluster)
        self.world.cluster = before
        self.does("write settle")

    def set_volume_back(self):
        copy = self.world.cluster.copy()
        self.does("write write settle")
        self.world.cluster, self.is_simple = copy, False
        self.does("write")

    def cut_log(self):
        self.world.cluster.first_index = self.world.cluster.applied_index + 1

    def trouble(self):
        self.world.trouble = None if self.world.trouble else self.chance.choice(["full", "lossy", "forgetful"])

    def restored(self, source=PLACE, moment=None, keys=KEYS):
        backup, engine = find_backup(source, identities=filter(None, keys), moment=moment, replay=True), MemoryEngine()
        manifest = whole(Import(engine).take_all(backup.chunks()))
        return backup, engine, Replay(engine, manifest).take_all(backup.tail) if backup.tail else manifest

    def must_give_the_cluster(self, who):
        _, engine, manifest = self.restored(keys=[self.key])
        assert manifest.cluster_id == self.world.cluster.cluster_id, f"{who} is green, but it is another cluster"
        assert KvStoreExecutor(engine).get(b"", b"sum") == self.world.cluster.value, f"{who} is green, but writes lack"

    def must_be_a_state_or_a_refusal(self, source=PLACE, moment=None):
        with suppress(SnapshotFileError):
            _, engine, manifest = self.restored(source, moment)
            found = manifest.index, KvStoreExecutor(engine).get(b"", b"sum")
            pasts = [each.past for each in self.world.clusters if each.cluster_id == manifest.cluster_id]
            assert any(found == state[1:] for past in pasts for state in past), "a state that never existed"
            if moment and moment.time_ms:
                then = [state[2] for past in pasts for state in [s for s in past if s[0] <= moment.time_ms][-1:]]
                assert found[1] in then, "the state of another time"
            assert not moment or moment.version in {None, manifest.index}

    def kept(self):
        """What the declared policies keep of the running cluster, and the prefix has: versions, and backups."""
        cluster = self.world.cluster
        timeline = Listing(self.world.prefix).history(cluster.cluster_id.hex()).timeline
        windows = [(time, each, timeline.window_of(Moment(version=each))) for time, each, _ in cluster.past]
        # A window that has ended before an entry was written has its version from a log that was given up.
        versions = {(time, each) for time, each, window in windows if window and time <= window.until_ms}
        return cluster, set(self.declared), versions, timeline.backups

    def must_have_kept(self, cluster, rules, versions, backups):
        timeline = Listing(self.world.prefix).history(cluster.cluster_id.hex()).timeline
        since_ms = self.world.now_ms - 1000 * max((each.age.total_seconds() for each in rules if each.age), default=0)
        lost = [each for time, each in versions if time > since_ms and not timeline.window_of(Moment(version=each))]
        assert not lost, "a kept moment is lost"
        if self.is_simple and (young := sorted(each for time, each in versions if time > since_ms)):
            assert self.restored(moment=Moment(version=young[0]))[2].index == young[0]  # names alone prove little
        count = min(len(backups), max((each.count or 1 for each in rules), default=1))
        assert len(timeline.backups) >= count, "a kept backup is lost"

    def live(self, steps=30):
        weights = {"write": 6, "wait": 3, "save": 4, "start": 3, "stop": 1, "rounds": 3, "settle": 7, "change_key": 1}
        rare = {"restore": 2.5, "copy_volume": 1.5, "move_back": 3, "cut_log": 1, "trouble": 1.5}
        rare |= {"give_up_a_restore": 1.5, "set_volume_back": 1, "other_job_saves": 2, "run_steadily": 1}
        weights |= {name: weight for name, weight in rare.items() if self.chance.random() < 0.7}
        self.key = self.chance.choice(KEYS)
        for step in ["start", "settle", *self.chance.choices([*weights], [*weights.values()], k=steps)]:
            kept = self.kept()
            getattr(self, step)()
            self.must_have_kept(*kept)
            time_ms, version, _ = self.chance.choice(self.chance.choice(self.world.clusters).past)
            moment = self.chance.choice([Moment(time_ms + 500), Moment(version=version)])
            self.must_be_a_state_or_a_refusal()
            self.must_be_a_state_or_a_refusal(PLACE, moment)
            for backup in self.chance.sample(backups := Listing(self.world.prefix).backups, min(1, len(backups))):
                self.must_be_a_state_or_a_refusal(PLACE + backup.name, Moment())

    def does(self, steps):
        for step in steps.split():
            getattr(self, step)()
        return self
