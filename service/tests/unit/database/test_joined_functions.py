"""A transaction means what its code says, whatever its tasks and threads gather, catch or leave behind."""

import asyncio
import contextlib
import inspect
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import kvorum
from kvorum_client._transactions import write_log
from tests.unit.database.simulation import simulated


@pytest.fixture
async def db():
    async with kvorum.connect_async("memory:") as opened:
        yield opened


@pytest.fixture
def blocking():
    with kvorum.connect("memory:") as opened:
        yield opened


async def everything(db):
    return {key: value async for key, value in db.items()}


@kvorum.transactional
async def join(tr, function):
    return await function(tr)


@kvorum.transactional
async def fails_after(tr, function):
    await function(tr)
    raise LookupError


@kvorum.transactional
async def move(tr, target):
    tr.set("ana", await tr.get("ana") - 10)
    tr.set(target, await tr.get(target, 0) + 10)


# --- turns ---


@simulated
async def test_gathered_functions_take_turns_and_nest(site):
    """No move is lost, and an inner function does not wait for its caller."""

    async def two(tr):
        await asyncio.gather(move(tr, "bo"), move(tr, "cy"))

    async with site.connect("bank") as db:
        await db.set("ana", 100)
        await db.run(lambda tr: asyncio.gather(join(tr, two), move(tr, "bo"), join(tr, two)))
        assert await everything(db) == {"ana": 50, "bo": 30, "cy": 20}


@simulated
async def test_gathered_calls_that_read_first_have_one_winner(site):
    """The second call sees what the first one has written."""
    async with site.connect("shop") as db:
        queue, app = kvorum.AsyncQueue(db, "mail"), kvorum.Tasks(db)

        def twice(call):
            return db.run(lambda tr: asyncio.gather(call(tr), call(tr)))

        assert await twice(lambda tr: tr.set_if_absent("seat", 1)) == [True, False]
        assert await twice(lambda tr: tr.compare_and_set("seat", 1, 2)) == [True, False]
        assert await twice(lambda tr: tr.remove("seat")) == [True, False]
        assert (await twice(lambda tr: queue.put("hello", key=7, tr=tr)))[1] is None
        first, second = await twice(lambda tr: app.named("send").using(tr=tr, key=7).aenqueue())
        assert first.id == second.id
        await app.aset_schedule("daily", app.named("send"), every=86_400)
        assert await twice(lambda tr: app.adelete_schedule("daily", tr=tr)) == [True, False]


async def test_a_plain_write_does_not_divide_a_step(db):
    """It comes after the step that was under way, so the step cannot overwrite it."""

    async def plain(tr):
        tr.set("seat", "plain")
        tr.increment("ana", 1)

    await db.set("ana", 100)
    assert (await db.run(lambda tr: asyncio.gather(tr.set_if_absent("seat", "step"), plain(tr))))[0]
    assert await db.get("seat") == "plain"
    await db.run(lambda tr: asyncio.gather(move(tr, "bo"), plain(tr)))
    assert await db.get("ana") == 92


@simulated
async def test_plain_reads_run_together(site):
    """Also inside a joined function."""

    async def reads(tr):
        marks = []
        await tr.get("first")
        tr.client.on_read = marks.append
        await asyncio.gather(tr.get("a"), tr.get("b"), tr.exists("c"))
        return marks

    async with site.connect("reader") as db:
        assert (await db.run(lambda tr: join(tr, reads)))[:3] == ["wait"] * 3


@simulated
async def test_functions_that_wait_for_each_other_raise(site):
    """Otherwise they would hang."""

    async def body(tr):
        second_ran = asyncio.Event()

        async def second(_):
            second_ran.set()

        async with asyncio.TaskGroup() as group:
            group.create_task(join(tr, lambda _: second_ran.wait()))
            group.create_task(join(tr, second))

    async with site.connect("stuck") as db:
        with pytest.raises(ExceptionGroup, check=lambda group: "take turns" in str(group.exceptions[0])):
            await db.run(body)


@simulated
async def test_a_long_line_of_functions_is_not_taken_for_stuck(site):
    """Together they take longer than one wait may."""
    async with site.connect("slow") as db:
        naps = await db.run(lambda tr: asyncio.gather(*(join(tr, lambda _: asyncio.sleep(25, 1)) for _ in range(4))))
        assert naps == [1] * 4


# --- what is undone ---


async def test_all_writes_of_a_failed_function_are_undone(db):
    """Clears, times to live, increments and jobs too."""
    queue, app = kvorum.AsyncQueue(db / "jobs", "mail"), kvorum.Tasks(db / "jobs")

    async def writes(tr):
        tr.set("new", 1)
        tr.clear("user")
        tr.persist("code")
        tr.add("text")
        for _ in range(30):
            tr.increment("count")
        tr.set_versionstamped_key("log", 1)
        tr.client.set_versionstamped_value(b"raw", bytes(10), family="other")
        await queue.put("hello", key=7, tr=tr)
        await app.named("send").using(tr=tr, key=7).aenqueue()

    async def body(tr):
        tr.increment("count")
        with pytest.raises(LookupError):
            await fails_after(tr, writes)
        tr.add("sum", 2)
        return await tr.keys()

    await db.set_many({("user", 1): "Ana", "text": "no number"})
    await db.set("code", 7, ttl=3600)
    assert await db.run(body) == ["code", "count", "sum", "text", ("user", 1)]
    assert await everything(db) == {"code": 7, "count": 1, "sum": 2, "text": "no number", ("user", 1): "Ana"}
    assert await db.ttl("code") <= 3600
    assert await db.client.get_range(family="other") == []


async def test_reads_of_a_failed_function_still_conflict(db):
    """Its caller has acted on them, by catching the error."""
    seen = []

    async def look(tr):
        seen.append(await tr.get("stock"))

    async def body(tr):
        with contextlib.suppress(LookupError):
            await fails_after(tr, look)
        if len(seen) == 1:
            await db.set("stock", 5)
        tr.set("sold out", True)

    await db.run(body)
    assert seen == [None, 5]


async def test_a_sibling_neither_sees_nor_shares_the_fate_of_a_failed_function(db):
    """The sibling runs while the function waits."""
    written, looked = asyncio.Event(), asyncio.Event()

    async def debit(tr):
        tr.set("ana", 0)
        written.set()
        await looked.wait()

    async def sibling(tr):
        await written.wait()
        tr.set("copy", await tr.get("ana"))
        looked.set()

    await db.set("ana", 100)
    await db.run(lambda tr: asyncio.gather(fails_after(tr, debit), sibling(tr), return_exceptions=True))
    assert await everything(db) == {"ana": 100, "copy": 100}


async def test_writes_through_the_callers_view_are_undone_too(db):
    """The view was made before the function began."""

    async def body(tr):
        users = tr / "user"
        with pytest.raises(LookupError):
            await fails_after(tr, lambda _: users.set_if_absent(1, "Ana"))

    await db.run(body)
    assert await everything(db) == {}


async def test_a_failed_function_need_not_have_awaited_its_writes(db):
    """They are undone, so the commit does not miss them."""

    def book(*seats):
        return lambda tr: asyncio.gather(*(tr.set_if_absent(int(seat), "Ana") for seat in seats))

    async def body(tr):
        with pytest.raises(ValueError, match="aisle"):
            await join(tr, book("1", "aisle"))
        await join(tr, book("2"))

    await db.run(body)
    assert await everything(db) == {2: "Ana"}


async def test_a_plain_def_joins_an_async_transaction(db):
    """It is undone like an async one."""

    @kvorum.transactional
    def note(tr, key):
        tr.set(key, 1)
        if key == "bad":
            raise LookupError

    async def body(tr):
        note(tr, "good")
        with pytest.raises(LookupError):
            note(tr, "bad")

    await db.run(body)
    assert await everything(db) == {"good": 1}


async def test_cancelled_functions_are_undone_and_give_up_their_turns(db):
    """One has its turn, one waits for it, and one has not started."""
    written = asyncio.Event()

    async def hangs(tr):
        tr.set("half", 1)
        written.set()
        await asyncio.Event().wait()

    async def body(tr):
        tasks = [asyncio.create_task(join(tr, hangs)), asyncio.create_task(tr.set_if_absent("waits", 1))]
        await written.wait()
        tasks.append(asyncio.create_task(tr.set_if_absent("unstarted", 1)))
        for task in reversed(tasks):
            task.cancel()
        return await tr.set_if_absent("half", 2)

    assert await db.run(body)
    assert await everything(db) == {"half": 2}


async def test_a_function_that_returns_copies_nothing(db, monkeypatch):
    """Each write is laid over the reads once, however many functions follow."""
    applied, apply = [], write_log._apply
    monkeypatch.setattr(write_log, "_apply", lambda overlay, steps: applied.extend(steps) or apply(overlay, steps))

    async def body(tr):
        tr.set("ana", 1000)
        await asyncio.gather(*(move(tr, "bo") for _ in range(50)))
        return await tr.get("bo")

    assert await db.run(body) == 500
    assert len(applied) == 101


# --- tasks that are left behind ---


@pytest.mark.parametrize("fails", [False, True])
async def test_a_task_shares_the_fate_of_the_function_that_it_outlives(db, fails):
    """Its writes count only if the function has returned."""
    tasks, begun, go = [], asyncio.Event(), asyncio.Event()

    async def late(tr, key):
        tr.set((key, 1), 1)
        begun.set()
        await go.wait()
        tr.set((key, 2), 2)

    async def starts(tr):
        calls = [join(tr, lambda tr: late(tr, "open")), join(tr, lambda tr: late(tr, "waiting")), late(tr, "plain")]
        tasks.extend(map(asyncio.create_task, calls))
        await begun.wait()

    async def body(tr):
        with contextlib.suppress(LookupError):
            await (fails_after if fails else join)(tr, starts)
        tr.set("caller", 1)
        go.set()
        return await asyncio.gather(*tasks, return_exceptions=True)

    ends = await db.run(body)
    assert [type(end) for end in ends] == [kvorum.TransactionClosedError if fails else type(None)] * 3
    assert await db.count() == (1 if fails else 7)


async def test_the_commit_waits_for_functions_that_are_under_way(db):
    """`gather` raises the first error, and lets the other functions go on."""

    async def body(tr):
        with contextlib.suppress(LookupError):
            await asyncio.gather(fails_after(tr, lambda tr: move(tr, "bo")), move(tr, "cy"), move(tr, "di"))

    await db.set("ana", 100)
    await db.run(body)
    assert await everything(db) == {"ana": 80, "cy": 10, "di": 10}


@simulated
async def test_half_a_function_is_never_committed(site):
    """The function still hangs when the transaction's own code ends."""
    tasks = []

    async def hangs(tr):
        tr.set("half", 1)
        await asyncio.Event().wait()

    async def leaves(tr):
        tasks.append(asyncio.create_task(join(tr, hangs)))
        await asyncio.sleep(0)

    async with site.connect("hasty") as db:
        with pytest.raises(kvorum.InvalidRequestError, match="take turns"):
            await db.run(leaves)
        tasks[0].cancel()
        with pytest.raises(kvorum.InvalidRequestError, match="cannot commit"):
            await db.run(lambda tr: join(tr, lambda tr: tr.client.commit()))
        assert await db.count() == 0


async def test_a_read_shows_the_writes_that_came_before_it(db):
    """A write while the read is under way does not change its answer."""

    async def overwrite(tr):
        tr.set("count", 0)

    async def body(tr):
        tr.increment("count")
        return await asyncio.gather(tr.get("count"), tr.get_many(["count"]), overwrite(tr))

    await db.set("count", 5)
    assert await db.run(body) == [6, [6], None]


# --- threads ---


@kvorum.transactional
def call(tr, function):
    return function(tr)


def in_threads(function, count=4):
    start = threading.Barrier(count)
    with ThreadPoolExecutor(count) as pool:
        return [*pool.map(lambda _: (start.wait(), function())[1], range(count))]


def pay(tr):
    balance = tr.get("ana")
    tr.set("bo", tr.get("bo", 0) + 1)
    tr.set("ana", balance - 1)


def test_threads_take_turns_and_nest(blocking):
    """None of 16 payments is lost."""

    def pay_in_threads(tr):
        in_threads(lambda: call(tr, pay))

    blocking.set("ana", 100)
    blocking.run(lambda tr: in_threads(lambda: call(tr, pay_in_threads)))
    assert dict(blocking.items()) == {"ana": 84, "bo": 16}


def test_threads_that_read_first_have_one_winner(blocking):
    """For a key, a queue's job and a task's job."""
    queue, task = kvorum.Queue(blocking, "mail"), kvorum.Tasks(blocking).named("send")

    def body(tr):
        assert sum(in_threads(lambda: tr.set_if_absent("seat", 1))) == 1
        assert in_threads(lambda: queue.put("hello", key=7, tr=tr)).count(None) == 3
        assert len(set(in_threads(lambda: task.using(tr=tr, key=7).enqueue().id))) == 1

    blocking.run(body)


def test_a_failed_function_takes_its_threads_writes_along_and_no_others(blocking):
    """A sibling thread keeps its writes."""
    written, looked = threading.Event(), threading.Event()

    def fails(tr):
        tr.set("own", 1)
        in_threads(lambda: tr.increment("helpers", tr.get("own")))
        assert tr.get("helpers") == 4
        written.set()
        looked.wait()
        raise LookupError

    def body(tr):
        with ThreadPoolExecutor(1) as pool:
            failing = pool.submit(call, tr, fails)
            failing.add_done_callback(lambda _: written.set())
            written.wait()
            tr.set("saw", tr.keys())
            looked.set()
        assert isinstance(failing.exception(), LookupError)

    blocking.run(body)
    assert dict(blocking.items()) == {"saw": []}


@pytest.mark.parametrize("undone", [False, True])
def test_a_handler_fails_its_job_in_a_joined_function(blocking, undone):
    """If that function is undone, the job counts as done."""
    queue = kvorum.Queue(blocking, "mail")

    def handle(tr, job):
        def fail(tr):
            queue.fail(job, "no address", retry=False, tr=tr)
            if undone:
                raise LookupError

        with contextlib.suppress(LookupError):
            call(tr, fail)
        queue.stop()

    queue.put("hello")
    assert queue.work(handle) == undone
    assert (queue.stats().done, queue.stats().dead) == (undone, not undone)


# --- helpers that an async function has not started ---


async def test_an_executors_thread_belongs_to_the_async_function_whose_tr_it_uses(db):
    """The thread reads the function's writes, and its own writes are undone with them."""
    loop = asyncio.get_running_loop()

    def helper(tr):
        tr.set("copy", asyncio.run_coroutine_threadsafe(tr.get("own", 0), loop).result())

    async def lend(tr):
        tr.increment("own")
        await loop.run_in_executor(None, helper, tr)

    async def body(tr):
        await join(tr, lend)
        with contextlib.suppress(LookupError):
            await fails_after(tr / "undone", lend)

    await db.run(body)
    assert await everything(db) == {"own": 1, "copy": 1}


@pytest.mark.parametrize(("outer", "left"), [(join, {"ana": 40, "bo": 10}), (fails_after, {})])
@simulated
async def test_an_older_task_belongs_to_the_function_whose_tr_it_uses(site, outer, left):
    """A pool's worker joins inside the function that waits for it, instead of waiting for that function's end."""
    requests = asyncio.Queue()

    async def work():
        await move(await requests.get(), "bo")

    worker = asyncio.create_task(work())

    async def delegate(tr):
        tr.set("ana", 50)
        requests.put_nowait(tr)
        await worker

    async def body(tr):
        with contextlib.suppress(LookupError):
            await outer(tr, delegate)

    async with site.connect("bank") as db:
        await db.run(body)
        assert await everything(db) == left


@pytest.mark.parametrize("forget", [lambda call: call, asyncio.ensure_future], ids=["call", "task"])
async def test_nothing_is_committed_without_a_joined_function_that_was_not_awaited(db, forget):
    """The error names the function."""
    left = []

    async def body(tr):
        tr.set("moved", True)
        left.append(forget(move(tr, "bo")))

    await db.set("ana", 100)
    with pytest.raises(TypeError, match=r"a joined function was not awaited: write `await move\(\.\.\.\)`"):
        await db.run(body)
    await asyncio.gather(*left, return_exceptions=True)
    assert await everything(db) == {"ana": 100}


async def test_steps_pass_for_coroutines_in_other_libraries(db):
    """The task groups of anyio 4.9 refuse any other object. A plain ``def`` may hand a step on."""
    queue = kvorum.AsyncQueue(db, "orders")
    put = kvorum.transactional(lambda tr: queue.put("tea", tr=tr))

    async def body(tr):
        for call in (move(tr, "bo"), queue.put("milk", tr=tr), put(tr)):
            assert inspect.iscoroutine(call)
            await asyncio.create_task(call)

    await db.set("ana", 100)
    await db.run(body)
    assert (await db.get("bo"), (await queue.stats()).waiting) == (10, 2)


# --- groups of errors ---


def nested(*errors):
    return ExceptionGroup("outer", [ExceptionGroup("inner", errors)])


TOO_OLD, DOWN = kvorum.TransactionTooOldError("old"), kvorum.UnavailableError("down")
UNKNOWN = kvorum.OutcomeUnknownError("lost")


@pytest.mark.parametrize(
    ("errors", "raised"),
    [
        ([TOO_OLD], None),
        ([LookupError(), DOWN, TOO_OLD], None),
        ([DOWN, DOWN], kvorum.UnavailableError),
        ([TOO_OLD, UNKNOWN], kvorum.OutcomeUnknownError),
        ([DOWN, LookupError()], ExceptionGroup),
        ([LookupError()], ExceptionGroup),
    ],
)
async def test_a_group_counts_as_the_errors_in_it(db, blocking, errors, raised):
    """On both faces, however deep the groups are nested."""

    def once(runs):
        runs.append(1)
        if len(runs) == 1:
            raise nested(*errors)
        return len(runs)

    async def async_once(runs):
        return once(runs)

    def outcome():
        return pytest.raises(raised) if raised else contextlib.nullcontext()

    first, second, third = [], [], []
    with outcome():
        assert blocking.run(lambda _: once(first)) == 2
    with outcome():
        assert await db.run(lambda _: async_once(second)) == 2
    with outcome():
        assert await db.client.run(lambda _: async_once(third)) == 2


@pytest.mark.parametrize(("others", "raised"), [([], kvorum.TransactionTooOldError), ([KeyError()], ExceptionGroup)])
async def test_the_last_attempt_loses_no_error_of_the_program(db, others, raised):
    """A group with such an error is raised whole."""

    async def body(_):
        raise nested(TOO_OLD, *others)

    with pytest.raises(raised):
        await db.client.run(body, attempts=2)
