"""
The public API of tasks against a model, with real workers whose tasks also crash, block and leave threads.

A seed chooses the calls of each round. They are made while the queue is paused, so the model knows their answers. Then
the workers run the jobs in any order. Whatever shares a child with a bad job must end as if it had run alone.

In `Meeting` each job draws all its features, while workers are absent, have wrong clocks and are stopped.
"""

from __future__ import annotations

import itertools
import math
import os
import random
import runpy
from collections import Counter
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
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
            # A child may end between the start of a job and the first line of its task.
            assert job.task != "bystander" or info.starts >= self.lines("runs").count(job.name), "a start is missing"
            assert info.result == (job.name if job.state == "done" else None)
            assert job.state != "dead" or job.error in info.error
        effects = {key[1]: count for key, count in self.app.db.items("effect")}
        assert effects == +self.effects, "effects are missing or repeated"
        assert self.lines("overlaps") == [], "a limit was passed"
        assert self.queue.stats().dead == sum(job.state == "dead" for job in self.jobs)


@dataclass
class Drawn:
    name: str
    task: str
    gate: str
    key: str | None = None
    priority: int = 0
    expires: float = math.inf
    """Seconds from the enqueue; less than 0 if it has expired already."""
    after: tuple = ()
    handle: kvorum.JobHandle = None

    def is_dropped(self, clock_error_s):
        return self.expires < clock_error_s or any(each.is_dropped(clock_error_s) for each in self.after)


class Meeting(Model):
    def draw(self):
        pick = self.chance.choice
        soft = pick((None, None, None, 600, 600, 0.5))
        return Drawn(
            next(self.names),
            f"{pick(('drawn', 'adrawn'))} {pick((None, None, 1))} {soft}",
            gate="never" if soft == 0.5 else pick((".", "gate")),
            key=pick((None, "a")),
            priority=pick((-1, 0, 1)),
            expires=pick((math.inf, math.inf, math.inf, -60, 3600, 86_400, 86_400)),
            after=self.chance.sample(self.jobs, min(pick((0, 0, 0, 1, 2)), len(self.jobs))),
        )

    def put(self, job):
        same = (each for each in self.jobs[::-1] if job.key and (each.task, each.key) == (job.task, job.key))
        # Only a worker tells some followers of an expiry, so the model asks for their state.
        holder = next((each for each in same if each.expires > 0 and each.handle.info().state not in FINISHED), None)
        expires = datetime.fromtimestamp(1, UTC) if job.expires < 0 else job.expires if job.expires < math.inf else None
        options = {"key": job.key, "priority": job.priority, "after": [each.handle for each in job.after]}
        job.handle = self.app.tasks[job.task].using(expires=expires, **options).enqueue(job.name, job.gate)
        if holder and job.after in ([], holder.after):
            assert job.handle.id == holder.handle.id, "a key was not honoured"
            holder.expires = max(holder.expires, job.expires)
        else:
            assert job.handle.id not in {each.handle.id for each in self.jobs}, "an expired job has kept its key"
            self.jobs.append(job)

    def arrive_beside_a_hog(self):
        hog = self.app.tasks["hog"].enqueue("hog", "hog gate")
        until(lambda: "hog" in self.lines("runs"))
        self.app.tasks["hog"].enqueue("arrival", ".").result(WAIT_S)
        (self.folder / "hog gate").touch()
        until(lambda: hog.info().state in FINISHED)
        info, runs = hog.info(), self.lines("runs").count("hog")
        assert (info.state, info.starts, runs) == ("done", 1, 1), "an arrival has interrupted a job"

    def stop(self, worker):
        """Once each running job stands at its gate, so that the real starts are certain."""
        self.queue.pause()
        calls = lambda: [job.arguments[0] for job in self.queue.jobs("running")]  # noqa: E731 - asked again and again
        until(lambda: all(gate == "gate" and name in self.lines("runs") for name, gate in calls()))
        worker.terminate()
        assert worker.wait(WAIT_S) == 0
        self.queue.resume()
        for job in self.jobs:
            info = job.handle.info()
            assert info.state != "dead", f"a report or a soft timeout has failed a job: {info.error}"
            assert job.gate != "gate" or info.state != "done", "a stop was taken for a result"
        self.compare_starts()

    def compare_starts(self):
        real = Counter(self.lines("runs"))
        assert [job.handle.info().starts for job in self.jobs] == [real[job.name] for job in self.jobs], "wrong starts"

    def meet(self, start):
        """No worker runs at first. Then one with a wrong clock is stopped, and one with a right clock does the rest."""
        for task in ("adrawn", "drawn"):
            self.put(Drawn(f"stopped-{task}", f"{task} None 600", "gate", priority=2, expires=86_400))
        for name, expires in ("expired", -60), ("heir", math.inf):
            self.put(Drawn(name, "drawn None None", ".", key="left", expires=expires))
        for _ in range(60):
            self.put(self.draw())
        error_s = self.chance.choice((-2, 7200))
        dropped = [job for job in self.jobs if job.is_dropped(error_s)]
        worker = start("-c", "1", "--grace", "0", CLOCK_ERROR_S=str(error_s))
        until(lambda: {"stopped-adrawn", "stopped-drawn"} <= {*self.lines("runs")})
        self.arrive_beside_a_hog()
        until(lambda: all(job.handle.info().state in FINISHED for job in dropped))
        self.stop(worker)
        self.put(Drawn("minor", "drawn None None", ".", priority=-1, expires=86_400))
        self.put(Drawn("urgent", "drawn None None", ".", priority=1))
        (self.folder / "gate").touch()
        start("-c", "1", CLOCK_ERROR_S="0")
        until(lambda: not any(self.queue.stats()[:3]))
        self.compare_ends(dropped)

    def compare_ends(self, dropped):
        for job in self.jobs:
            result = [job.name, "early" if job.gate == "never" else "whole", [each.name for each in job.after]]
            info, wanted = job.handle.info(), ("cancelled", 0, None) if job in dropped else ("done", 1, result)
            assert (info.state, info.attempts, info.result) == wanted
            assert self.app.db.get(("effect", job.name), 0) == info.attempts
        self.compare_starts()
        in_line = {job.name: job.priority for job in self.jobs if job.task.startswith("drawn None") and not job.after}
        priorities = [in_line[name] for name in self.lines("runs") if name in in_line]
        assert priorities == sorted(priorities, reverse=True), "a job has jumped the queue"


@contextmanager
def program(folder):
    """Gives the app, and a function that starts a worker with the seeded bugs that this process has."""
    bugs = [bug.name for bug in MODEL_BUGS if bug.edits[0].function().__code__.co_filename.startswith("<bug")]
    url = f"file:{folder}/data"
    (folder / PROGRAM.name).symlink_to(PROGRAM)
    environment = os.environ | {"KVORUM_URL": url, "MODEL_BUGS": ",".join(bugs)}

    def start(*options, **variables):
        command = [*KVORUM, "worker", "model_tasks:app", "--lease", "600", *options]
        worker = undo.enter_context(spawn(command, env=environment | variables, cwd=folder))
        undo.callback(worker.kill)
        return worker

    with kvorum.connect(url) as db, ExitStack() as undo:
        yield runpy.run_path(str(PROGRAM), {"db": db}, "model_tasks")["app"], start


def examine(folder, seed, *, workers, rounds):
    with program(folder) as (app, start):
        model = Model(app, folder, seed)
        for number in range(workers):
            start("-c", "2")
            if number == 0:
                model.crash_beside_bystanders("gate")
        for number in range(rounds):
            model.play(f"gate{number}")


@pytest.mark.parametrize("seed", range(int(os.environ.get("TASK_MODEL_SEEDS", "1"))))
def test_tasks_do_what_their_model_says(tmp_path, seed):
    """TASK_MODEL_SEEDS asks for more seeds."""
    examine(tmp_path, seed, workers=2, rounds=2)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("bug", "finding"),
    [*zip(MODEL_BUGS[:2], ("bystander was charged", "effects are missing"), strict=True)],
    ids=["crash", "key"],
)
def test_model_notices_a_bug_of_tasks(tmp_path, bug, finding):
    """Soon, and for the right reason."""
    with bug.seeded(), pytest.raises(AssertionError, match=finding):
        examine(tmp_path, 0, workers=1, rounds=1)


@pytest.mark.parametrize("seed", range(int(os.environ.get("TASK_MODEL_SEEDS", "1"))))
def test_features_meet_as_their_model_says(tmp_path, seed):
    """TASK_MODEL_SEEDS asks for more seeds."""
    with program(tmp_path) as (app, start):
        Meeting(app, tmp_path, seed).meet(start)


FINDINGS = {
    "arrival kills a busy job": "an arrival has interrupted",
    "deploy leaves no trace": "wrong starts",
    "stop becomes a result": "taken for a result",
    "long report fails its job": "a report or a soft timeout",
    "expired job holds its key": "has kept its key",
    "expiring job goes first": "jumped the queue",
}


@pytest.mark.extended
@pytest.mark.parametrize("bug", MODEL_BUGS[2:], ids=lambda bug: bug.name)
def test_model_notices_a_bug_where_features_meet(tmp_path, bug):
    """For the right reason."""
    with bug.seeded(), program(tmp_path) as (app, start), pytest.raises(AssertionError, match=FINDINGS[bug.name]):
        Meeting(app, tmp_path, 0).meet(start)
