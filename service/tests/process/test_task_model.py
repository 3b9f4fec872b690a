"""
The public API of tasks against a model, with real workers whose tasks also crash, block and leave threads.

A seed chooses the calls of each round. They are made while the queue is paused, so the model knows their answers. Then
the workers run the jobs in any order. Whatever shares a child with a bad job must end as if it had run alone.
"""

from __future__ import annotations

import itertools
import os
import random
import runpy
from collections import Counter
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace

import pytest

import kvorum
from kvorum.testing import wait_for
from kvorum_sim.seeded_bugs.tasks import MODEL_BUGS
from tests.support.fork_server import KVORUM, spawn

PROGRAM = Path(__file__).parents[1] / "support" / "model_tasks.py"
WAIT_S = 120
FINISHED = {"done", "dead", "cancelled"}
BAD = {
    "exit": (2, "exited with code 3"),
    "crash": (2, "exited with code 3"),
    "block": (1, "timeout of 0.2 s"),
    "leave": (2, "timeout of 0.1 s"),
}
"""The attempts of tasks that always fail, and their error."""


@dataclass
class Job:
    handle: kvorum.JobHandle
    task: str
    name: str
    arguments: tuple
    key: str | None
    state: str = "waiting"
    attempts: int = 0
    error: str = ""


def until(look):
    return wait_for(look, "such state", [SimpleNamespace(running=True, output="", tail=str)], WAIT_S)


class Model:
    def __init__(self, app, folder, seed):
        self.app, self.folder, self.chance, self.queue = app, folder, random.Random(seed), app.queue()
        self.jobs, self.effects, self.names = [], Counter(), (f"job{number}" for number in itertools.count())

    def lines(self, file):
        return (self.folder / file).read_text().split() if (self.folder / file).exists() else []

    def holder(self, task, key):
        same = (job for job in self.jobs if key and (job.task, job.key) == (task, key))
        return next((job for job in same if job.state not in FINISHED), None)

    def enqueue(self, task, *arguments, key=None):
        name = next(self.names)
        key = name if task == "chain" else key
        handle = (
            self.app.tasks[task]
            .using(key=key, delay=self.chance.choice((0, 0, 0.1)) * (task == "flaky"))
            .enqueue(name, *arguments)
        )
        if holder := self.holder(task, key):
            assert handle.id == holder.handle.id, "a key was not honoured"
        else:
            assert handle.id not in {job.handle.id for job in self.jobs}, "a finished job has kept its key"
            self.jobs.append(Job(handle, task, name, arguments, key))

    def cancel(self, job):
        assert job.handle.cancel() == (job.state not in FINISHED)
        job.state = job.state if job.state in FINISHED else "cancelled"

    def retry(self, job):
        is_possible = job.state != "done" and not self.holder(job.task, job.key)
        assert job.handle.retry() == is_possible, "retry has not honoured a key or a state"
        if is_possible:
            job.state, job.attempts = "waiting", 0

    def call_at_random(self):
        chance, luck = self.chance, self.chance.random()
        flaky = [job for job in self.jobs if job.task == "flaky"]
        finished = [job for job in flaky if job.state in FINISHED]
        if luck < 0.25 and flaky:
            self.cancel(chance.choice(flaky))
        elif luck < 0.5 and finished:
            self.retry(chance.choice(finished))
        else:
            self.enqueue("flaky", chance.randrange(3), key=chance.choice((None, "a", "b")))

    def predict(self, job):
        """What the workers make of a waiting job."""
        if job.task in BAD:
            job.state, (job.attempts, job.error) = "dead", BAD[job.task]
        elif job.task == "flaky" and job.arguments[0] == 2:
            job.state, job.attempts, job.error = "dead", 2, "KeyError"
        else:
            job.state, job.attempts = "done", 1 + (job.arguments[0] if job.task == "flaky" else 0)
            self.effects[job.name] += 1 + job.arguments[0] if job.task == "chain" else job.task != "spawn"

    def crash_beside_bystanders(self, gate):
        """A first round in a fixed order. In the others, a crash may meet a child that has no bystander."""
        for _ in range(2):
            self.enqueue("bystander", gate)
        until(lambda: {job.name for job in self.jobs} <= {*self.lines("runs")})
        self.enqueue("crash", False)
        until(lambda: self.jobs[-1].handle.info().state in FINISHED)
        (self.folder / gate).touch()
        until(lambda: not any(self.queue.stats()[:3]))
        for job in self.jobs:
            self.predict(job)
        self.compare()

    def play(self, gate):
        """One round. The bystanders run until all other jobs have ended."""
        self.queue.pause()
        for _ in range(4):
            self.enqueue("bystander", gate)
        bystanders = self.jobs[-4:]
        calls = [("exit",), ("crash", True), ("crash", False), ("block",), ("leave",), ("spawn",), ("spawn",)]
        calls += [("chain", self.chance.randint(1, 3))] + [()] * 25
        for call in self.chance.sample(calls, len(calls)):
            self.enqueue(*call) if call else self.call_at_random()
        waiting = [job for job in self.jobs if job.state == "waiting"]
        assert sum(self.queue.stats()[:3]) == len(waiting)
        self.queue.resume()
        until(lambda: {job.name for job in bystanders} <= {*self.lines("runs")})
        victim = self.chance.choice(bystanders)
        assert victim.handle.cancel(), "a bystander was charged"
        victim.state, victim.attempts = "cancelled", 1
        until(lambda: sum(self.queue.stats()[:3]) <= 3)
        until(lambda: all(job.handle.info().state in FINISHED for job in waiting if job not in bystanders))
        (self.folder / gate).touch()
        until(lambda: not any(self.queue.stats()[:3]))
        for job in waiting:
            if job is not victim:
                self.predict(job)
        self.compare()

    def compare(self):
        for job in self.jobs:
            info = job.handle.info()
            assert (info.state, info.attempts) == (job.state, job.attempts), f"a {job.task} was charged: {info.error}"
            assert info.result == (job.name if job.state == "done" else None)
            assert job.state != "dead" or job.error in info.error
        effects = {key[1]: count for key, count in self.app.db.items("effect")}
        assert effects == +self.effects, "effects are missing or repeated"
        assert self.lines("overlaps") == [], "a limit was passed"
        assert self.queue.stats().dead == sum(job.state == "dead" for job in self.jobs)


def examine(folder, seed, *, workers, rounds):
    """The workers have the seeded bugs that this process has."""
    bugs = [bug.name for bug in MODEL_BUGS if bug.edits[0].function().__code__.co_filename.startswith("<bug")]
    url = f"file:{folder}/data"
    (folder / PROGRAM.name).symlink_to(PROGRAM)
    how = {"env": os.environ | {"KVORUM_URL": url, "MODEL_BUGS": ",".join(bugs)}, "cwd": folder}
    with kvorum.connect(url) as db, ExitStack() as undo:
        model = Model(runpy.run_path(str(PROGRAM), {"db": db}, "model_tasks")["app"], folder, seed)
        for number in range(workers):
            command = [*KVORUM, "worker", "model_tasks:app", "-c", "2", "--lease", "600"]
            undo.callback(undo.enter_context(spawn(command, **how)).kill)
            if number == 0:
                model.crash_beside_bystanders("gate")
        for number in range(rounds):
            model.play(f"gate{number}")


@pytest.mark.parametrize("seed", range(int(os.environ.get("TASK_MODEL_SEEDS", "1"))))
def test_tasks_do_what_their_model_says(tmp_path, seed):
    """TASK_MODEL_SEEDS asks for more seeds."""
    examine(tmp_path, seed, workers=2, rounds=2)


@pytest.mark.parametrize(
    ("bug", "finding"),
    [*zip(MODEL_BUGS, ("bystander was charged", "effects are missing"), strict=True)],
    ids=["crash", "key"],
)
def test_model_notices_a_bug_of_tasks(tmp_path, bug, finding):
    """Soon, and for the right reason."""
    with bug.seeded(), pytest.raises(AssertionError, match=finding):
        examine(tmp_path, 0, workers=1, rounds=1)
