"""What a transaction's function does with tasks, schedules and queues belongs to the transaction."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

import kvorum
from kvorum_client.tasks.eager import EagerWorker
from tests.unit.tasks.programs import Program, simulated


class Shop:
    """Has a schedule, a waiting job and a cancelled one, and a queue with a taken job and a dead letter."""

    def __init__(self, db):
        self.db, self.app, self.queue = db, kvorum.Tasks(db), kvorum.Queue(db, "mail")
        self.pay = self.app.task(name="pay", queue="bank")(lambda: None)
        self.bank = self.app.queue("bank")
        self.app.set_schedule("old", self.pay, every=3600)
        self.waiting, self.cancelled = self.pay.enqueue(), self.pay.enqueue()
        self.cancelled.cancel()
        self.queue.put("dead")
        self.queue.put("taken")
        self.dead, self.taken = self.queue.take(), self.queue.take()
        self.queue.fail(self.dead, "no", retry=False)

    def state(self):
        jobs, mails = self.bank.stats(), self.queue.stats()
        schedules = [(each.name, each.paused) for each in self.app.list_schedules()]
        return jobs.waiting, jobs.paused, mails.waiting, mails.running, mails.dead, schedules


@pytest.fixture
def shop():
    with kvorum.connect("memory:") as db, (made := Shop(db)).queue:
        yield made


def rolled_back(db, call):
    def body(tr):
        call(tr)
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        db.run(body)


CALLS = {
    "enqueue": lambda shop: shop.pay.enqueue(),
    "cancel": lambda shop: shop.waiting.cancel(),
    "retry": lambda shop: shop.cancelled.retry(),
    "pause": lambda shop: shop.bank.pause(),
    "set_schedule": lambda shop: shop.app.set_schedule("new", shop.pay, every=60),
    "pause_schedule": lambda shop: shop.app.pause_schedule("old"),
    "run_schedule": lambda shop: shop.app.run_schedule("old"),
    "delete_schedule": lambda shop: shop.app.delete_schedule("old"),
    "queue.put": lambda shop: shop.queue.put(1),
    "queue.finish": lambda shop: shop.queue.finish(shop.taken),
    "queue.fail": lambda shop: shop.queue.fail(shop.taken, "no", retry=False),
    "queue.retry": lambda shop: shop.queue.retry(shop.dead.id),
    "queue.discard": lambda shop: shop.queue.discard(shop.dead.id),
}


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
def test_call_takes_effect_only_with_the_commit(shop, call):
    """None of them is given the transaction."""
    before = shop.state()
    rolled_back(shop.db, lambda _: call(shop))
    assert shop.state() == before
    shop.db.run(lambda _: call(shop))
    assert shop.state() != before


def test_call_outside_of_the_transaction_stays(shop):
    """The next call joins again."""

    def body(_):
        with kvorum.outside_transaction():
            shop.pay.enqueue()
        shop.pay.enqueue()

    rolled_back(shop.db, body)
    assert shop.bank.stats().waiting == 2


def test_outside_transaction_is_no_decorator():
    """It would end before the body of an async function begins."""
    with pytest.raises(TypeError, match="inside the function"):
        kvorum.outside_transaction()(asyncio.sleep)


@pytest.mark.parametrize("in_a_pool", [False, True])
def test_job_is_undone_with_its_joined_function(shop, in_a_pool):
    """The caller's own job stays."""

    @kvorum.transactional
    def fails(_tr):
        shop.pay.enqueue()
        raise LookupError

    def body(tr):
        with contextlib.suppress(LookupError), ThreadPoolExecutor(1) as pool:
            pool.submit(fails, tr).result() if in_a_pool else fails(tr)
        shop.pay.enqueue()

    shop.db.run(body)
    assert shop.bank.stats().waiting == 2


FORKS = """
import multiprocessing, sys, kvorum

db = kvorum.connect(sys.argv[1])
app, queue = kvorum.Tasks(db), kvorum.Queue(db, "mail")

def child():
    app.named("pay").enqueue()
    queue.put(1)

def body(tr):
    (process := multiprocessing.get_context("fork").Process(target=child)).start()
    process.join()

db.run(body)
print(app.queue().stats().waiting, queue.stats().waiting)
"""


@pytest.mark.slow
def test_calls_of_a_forked_child_stand_alone(tmp_path):
    """The transaction stays with the parent, and a pool's child may outlive it."""
    command = [sys.executable, "-W", "ignore", "-c", FORKS, f"file:{tmp_path}?timeout=60"]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=120, check=True)
    assert (ended.stdout, ended.stderr) == ("1 1\n", "")


def test_task_and_handler_enqueue_with_their_transactions(shop):
    """Only the attempts that succeed leave a job."""

    @shop.app.task(attempts=1)
    def withdraw(tr, *, is_covered):
        shop.pay.enqueue()
        tr.set("share", 1 / is_covered)

    def handle(tr, job):
        shop.pay.enqueue()
        tr.set("share", 1 / job.value)

    shop.bank.pause()
    orders = kvorum.Queue(shop.db, "orders", attempts=1)
    for number in 0, 1:
        withdraw.enqueue(is_covered=number)
        orders.put(number)
    assert [job.state for job in EagerWorker().run(shop.app)] == ["dead", "done"]
    assert orders.work(handle, idle=0) == 1
    assert shop.bank.stats().waiting == 3


def test_async_task_puts_into_a_queue_with_its_commit(tmp_path):
    """The queue is of another connect. A blocking call is refused, and the error names the async one."""
    with kvorum.connect(url := f"file:{tmp_path}/db?timeout=60") as db:
        app, mail = kvorum.Tasks(db), kvorum.Queue(db, "mail")
        queue = kvorum.AsyncQueue(kvorum.connect_async(url), "mail")

        @app.task(attempts=1)
        async def order(tr, *, is_covered):
            await queue.put("thanks")
            tr.set("share", 1 / is_covered)
            for call in lambda: mail.put(1), lambda: mail.put(1, tr=tr), lambda: order.enqueue(is_covered=0):
                with pytest.raises(TypeError, match="AsyncQueue"):
                    call()
            await queue.db.close()

        order.enqueue(is_covered=0)
        order.enqueue(is_covered=1)
        assert [job.error_type for job in EagerWorker().run(app)] == ["builtins.ZeroDivisionError", None]
        assert mail.stats().waiting == 1


def test_job_that_cancels_itself_writes_nothing(shop):
    """It ends once, as cancelled."""

    @shop.app.task
    def give_up(tr):
        tr.set("written", 1)
        shop.app.job(kvorum.current_job().id).cancel()

    job = give_up.enqueue()
    EagerWorker().run(shop.app)
    assert (job.info().state, shop.db.get("written"), shop.app.queue().stats().running) == ("cancelled", None, 0)


def test_call_that_cannot_join_is_refused(shop):
    """The error names the way out."""
    before = shop.state()
    with kvorum.connect("memory:") as other:
        for db, call, error in [
            (other, CALLS["enqueue"], ValueError),
            (other, CALLS["queue.put"], ValueError),
            (shop.db, lambda shop: shop.pay.aenqueue(), TypeError),
            (shop.db, lambda shop: shop.bank.purge(), RuntimeError),
        ]:
            with pytest.raises(error, match="outside_transaction"):
                db.run(lambda _, call=call: call(shop))
    assert shop.state() == before


def test_task_that_is_called_directly_is_undone(shop):
    """With a database, it is a transaction of its own. Anything else is passed on, as by a test."""

    @shop.app.task
    def transfer(tr):
        tr.add("ana", -30)
        raise LookupError

    def body(tr):
        with pytest.raises(LookupError):
            transfer(tr)
        with pytest.raises(LookupError):
            transfer(tr=tr)
        tr.add("ana", 100)

    shop.db.run(body)
    with pytest.raises(LookupError):
        transfer(shop.db)
    assert shop.db.get("ana") == 100
    assert shop.app.task(name="echo")(lambda tr: tr)("a stand-in") == "a stand-in"


@simulated
async def test_async_tasks_that_are_called_directly_take_turns(site):
    """So neither loses the other's write."""
    program = Program(site, "a")

    @program.app.task
    async def count(tr):
        before = await tr.get("n", 0)
        await asyncio.sleep(0.1)
        tr.set("n", before + 1)

    async def body(tr):
        await asyncio.gather(count(tr), count(tr))

    await program.db.run(body)
    assert await program.db.get("n") == 2


@simulated
async def test_conflict_repeats_no_job(site):
    """The function runs twice."""
    program, runs = Program(site, "a"), []
    queue = kvorum.AsyncQueue(program.db, "mail")

    async def body(tr):
        runs.append(await tr.get("balance"))
        await program.db.set_if_absent("balance", 105)
        await asyncio.gather(program.nap.aenqueue(1), queue.put(1))

    await program.db.run(body)
    assert (runs, (await program.queue.astats()).waiting, (await queue.stats()).waiting) == ([None, 105], 1, 1)


@pytest.mark.parametrize("raises", [False, True])
@simulated
async def test_asyncio_task_that_outlives_the_function(site, raises):
    """The task is on its own, however the function has ended."""
    program, ended, left = Program(site, "a"), asyncio.Event(), []

    async def late():
        await ended.wait()
        await program.nap.aenqueue(1)

    async def body(_tr):
        left.append(asyncio.create_task(late()))
        if raises:
            raise LookupError

    with contextlib.suppress(LookupError):
        await program.db.run(body)
    ended.set()
    await asyncio.gather(*left)
    assert (await program.queue.astats()).waiting == 1


@pytest.mark.parametrize("is_nested", [False, True])
@simulated
async def test_rest_of_a_failed_gather_stores_no_job(site, is_nested):
    """The rest was a part of the transaction, and has missed its end."""
    program, ended, outcome = Program(site, "a"), asyncio.Event(), asyncio.Future()

    async def late():
        await ended.wait()
        try:
            outcome.set_result(await program.nap.aenqueue(1))
        except kvorum.KvorumError as problem:
            outcome.set_result(problem)

    async def fails():
        raise LookupError

    async def body(tr):
        await asyncio.gather(body(None)) if tr and is_nested else await asyncio.gather(late(), fails())

    with pytest.raises(LookupError):
        await program.db.run(body)
    ended.set()
    assert isinstance(await outcome, kvorum.TransactionClosedError)


async def in_a_group(work):
    async with asyncio.TaskGroup() as group:
        group.create_task(work)


WAITS = {
    "gather": asyncio.gather,
    "TaskGroup": in_a_group,
    "wait_for": lambda work: asyncio.wait_for(work, 30),
    "shield": asyncio.shield,
    "task": asyncio.create_task,
    "wait": lambda work: asyncio.wait([asyncio.create_task(work)]),
    "nested": lambda work: asyncio.gather(in_a_group(work)),
}


@pytest.mark.parametrize("wait", WAITS.values(), ids=WAITS)
async def test_task_that_the_function_waits_for_joins(wait):
    """The task's job is stored by the commit, and not by the rollback."""
    async with kvorum.connect_async("memory:") as db:
        app = kvorum.Tasks(db)

        async def helper(number):
            await asyncio.sleep(0)
            await app.named("pay").aenqueue(number)

        @kvorum.transactional
        async def order(_tr, number):
            await wait(helper(number))
            return 1 / number

        with pytest.raises(ZeroDivisionError):
            await order(db, 0)
        await order(db, 1)
        assert [job.arguments[0] for job in await app.queue().ajobs("waiting")] == [[1]]


async def test_eager_task_joins_before_anyone_can_wait_for_it():
    """The task's first step runs inside the call of `gather`: in the function, or in a task that it waits for."""
    asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
    async with kvorum.connect_async("memory:") as db:
        app = kvorum.Tasks(db)

        async def helper(number, depth):
            await app.named("pay").aenqueue(number)
            if depth:
                await asyncio.sleep(0)
                await asyncio.gather(helper(number, depth - 1))

        @kvorum.transactional
        async def order(_tr, number):
            await asyncio.gather(helper(number, 1))
            return 1 / number

        with pytest.raises(ZeroDivisionError):
            await order(db, 0)
        await order(db, 1)
        assert [job.arguments[0] for job in await app.queue().ajobs("waiting")] == [[1], [1]]


@pytest.mark.parametrize("start", ["plain", "older group", "joined function", "also awaited by another"])
async def test_shared_task_puts_no_job_into_the_transaction_that_started_it(start):
    """The shared task is refused while the function runs, unless it calls a joined function."""
    async with kvorum.connect_async("memory:") as db, asyncio.TaskGroup() as older:
        app, calls, shared = kvorum.Tasks(db), asyncio.Queue(), []
        pay = app.named("pay")

        async def serve():
            while (asked := await calls.get()) is not None:
                try:
                    asked[1].set_result(await asked[0]())
                except RuntimeError as problem:
                    asked[1].set_exception(problem)

        def ask(call):
            calls.put_nowait((call, answer := asyncio.Future()))
            return answer

        @kvorum.transactional
        async def begin(_tr):
            shared.append((older if start == "older group" else asyncio).create_task(serve()))

        @kvorum.transactional
        async def joined(_tr):
            await pay.aenqueue("undone")

        async def body(tr):
            await (begin if start == "joined function" else begin.__wrapped__)(tr)
            if start == "also awaited by another":
                older.create_task(asyncio.wait(shared))
                asyncio.gather(*shared)
                await asyncio.sleep(0)
            with pytest.raises(RuntimeError, match="pass tr"):
                await ask(pay.aenqueue)
            await ask(lambda: joined(tr))
            await ask(lambda: pay.using(tr=tr).aenqueue("undone"))
            raise LookupError

        try:
            with pytest.raises(LookupError):
                await db.run(body)
            await ask(lambda: pay.aenqueue("later"))
        finally:
            calls.put_nowait(None)
        assert [job.arguments[0] for job in await app.queue().ajobs("waiting")] == [["later"]]


def test_thread_that_inherits_the_context_does_not_join(shop):
    """Every thread of free-threaded Python inherits it."""
    contexts = []

    def body(_tr):
        contexts.append(contextvars.copy_context())
        with pytest.raises(RuntimeError, match="pass tr"):
            pool.submit(contexts[0].run, shop.pay.enqueue).result()

    with ThreadPoolExecutor(1) as pool:
        rolled_back(shop.db, body)
        pool.submit(contexts[0].run, shop.pay.enqueue).result()
    assert shop.bank.stats().waiting == 2
