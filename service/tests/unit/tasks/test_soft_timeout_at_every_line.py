"""A soft timeout comes at each line of each call of a transaction. The task catches it, and no half call commits."""

import contextlib
import dis
import random
import re
import signal
from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace

import pytest

import kvorum
from kvorum_client.database.transactions.running import given_or_running
from kvorum_client.tasks._attempt import stopwatch
from kvorum_client.tasks._attempt.soft_timeout import SIGNAL, SoftTimeout
from kvorum_client.tasks.eager import EagerWorker
from tests.support.garbage import manual_collections
from tests.support.interrupting import is_new, traced

pytestmark = pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")

STRUCK = re.compile(r"contextlib|kvorum_client/(_transactions|database|queues|tables|tasks)")
"""Below these modules, a call is one request that changes nothing in the transaction."""

PLAIN = {"get", "items", "set_many", "clear", "increment"}
"""The calls that take no turn."""


@dataclass
class Order:
    id: int
    number: int


@kvorum.transactional
def joined(tr, call, number):
    tr.set(("before", number), 1)
    call(tr, number)
    tr.set(("after", number), 1)


def calls_of(db, app):
    """Each has as many writes for any new number."""
    orders, queue, mail = kvorum.Table("order", Order, key="id"), kvorum.Queue(db, "q"), app.named("mail")
    orders.index("number", unique=True)
    orders.prepare(db)
    return {
        "get": lambda tr, n: tr.get(n),
        "items": lambda tr, n: tr.snapshot.items(n),
        "set_many": lambda tr, n: tr.set_many({(n, 1): 1, (n, 2): 2}),
        "clear": lambda tr, _: tr.clear("old", begin=("old", 1), end=("old", 5)),
        "increment": lambda tr, _: tr.increment("sum"),
        "set_if_absent": lambda tr, n: tr.set_if_absent(n, 1),
        "insert": lambda tr, n: orders.insert(tr, Order(n, n)),
        "put": lambda _, n: queue.put(n, key=n),
        "enqueue": lambda _, n: mail.using(key=str(n)).enqueue(),
        "joined": lambda tr, n: joined(tr, lambda own, _: own.get(n), n),
    }


class Trial:
    """The body of a transaction, which is interrupted at the first line where that has not happened yet."""

    def __init__(self, db):
        self.db, self.app, self.struck, self.number = db, kvorum.Tasks(db / "idle"), {}, 0
        self.call = self.place = None
        self.is_armed = False

    def strike(self, frame):
        """A bare `try:` is no instruction. No signal comes there, and no `except` around it would catch one."""
        if self.place is None and is_new(frame, self.struck) and STRUCK.search(frame.f_code.co_filename):
            if frame.f_code.co_code[frame.f_lasti] == dis.opmap["NOP"]:
                return
            self.place = f"{frame.f_code.co_filename}:{frame.f_lineno}"
            handler = signal.getsignal(SIGNAL)
            handler.__self__._is_due = True
            handler(SIGNAL, frame)

    def body(self, tr):
        call = partial(self.call, tr, self.number)
        with contextlib.suppress(kvorum.SoftTimeoutError):
            traced(call, self.strike, self.struck) if self.is_armed else call()
        writes, _ = tr.transaction.client.size()
        tr.set("saved", self.number)
        assert given_or_running(None).transaction.client == tr.transaction.client, "else `enqueue` would not join"
        return writes

    def run(self, call, *, is_armed):
        """Returns the number of the call's writes that were committed; None if the transaction has failed."""
        self.call, self.is_armed, self.place, self.number = call, is_armed, None, self.number + 1
        try:
            writes = SoftTimeout(600, SimpleNamespace(), is_async=False).call(self.db.run, self.body)
        except kvorum.TransactionClosedError:
            writes = None
        assert (self.db.get("saved") == self.number) == (writes is not None), self.place
        return writes


@pytest.mark.extended
@pytest.mark.parametrize("seed", [0])
def test_call_is_committed_whole_or_not_at_all(seed):
    """The seed orders the calls, and so decides in which of them a shared line is struck, and how deep."""
    chance = random.Random(seed)
    with kvorum.connect("memory:") as db, manual_collections():
        trial = Trial(db)
        calls = calls_of(db, trial.app)
        for name in chance.sample(sorted(calls), len(calls)):
            call, outcomes = calls[name], set()
            if chance.random() < 0.3:
                call = partial(lambda inner, tr, n: joined(tr, inner, n), call)
            whole = [trial.run(call, is_armed=False) for _ in range(2)][-1]  # the first also registers a queue
            while not outcomes or trial.place:
                outcomes.add(writes := trial.run(call, is_armed=True))
                assert writes in {None, 0, whole}, (name, trial.place)
            if call is calls[name] and name in PLAIN:
                assert None not in outcomes, name
    assert len(trial.struck) > 500


@pytest.mark.extended
def test_read_of_a_task_ends_and_the_task_commits():
    """A read that the worker has seen begin and not end would stop the clock of the hard timeout."""
    marks = []
    with kvorum.connect("memory:") as db, manual_collections():
        app, trial = kvorum.Tasks(db), Trial(db)
        trial.call, trial.is_armed = calls_of(db, trial.app)["get"], True

        @app.task(soft_timeout=600, attempts=1)
        def work(tr):
            trial.place = None
            trial.body(tr)

        token = stopwatch.report.set(marks.append)
        try:
            while not marks or trial.place:
                work.enqueue()
                assert [job.error for job in EagerWorker().run(app)] == [None], trial.place
                assert marks.count("wait") == marks.count("resume"), trial.place
        finally:
            stopwatch.report.reset(token)
    assert marks.count("wait") > 20
