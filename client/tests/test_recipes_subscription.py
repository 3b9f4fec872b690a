from __future__ import annotations

import asyncio
import functools
import threading

import pytest

import kvorum
from kvorum_client.recipes import subscription as module
from kvorum_client.tuples import pack, unpack
from tests.support.limits import _patient_client  # noqa: F401 - a fixture


def follow(db, until, start="item", fail_at=None, name="log", **options):
    """Run a subscription that logs its changes in the database; returns what this run has added to that log."""
    subscription, before = kvorum.Subscription(db, name, start, **options), db.get("log", [])

    def handle(tr, change):
        assert threading.current_thread() is threading.main_thread()
        tr.set("log", [*tr.get("log", []), "cleared" if change.cleared else change.value])
        if fail_at is not None and change.value == fail_at:
            raise ZeroDivisionError
        if change.value == until:
            subscription.stop()

    subscription.run(handle)
    return db.get("log")[len(before) :]


def test_a_subscription_goes_on_where_its_last_commit_ended(kvorum_db):
    """Also after a handler has failed; deletions come too."""
    db = kvorum_db
    db.set_many({("item", 1): "a", ("item", 2): "b"})
    assert follow(db, "b") == ["cleared", "a", "b"]

    db.delete(("item", 1))
    for number in range(3, 9):
        db.set(("item", number), number)
    assert follow(db, 3, batch=1) == [None, 3]
    with pytest.raises(ZeroDivisionError):
        follow(db, 8, fail_at=7, batch=2)
    assert follow(db, 8) == [6, 7, 8]
    assert db.get("log") == ["cleared", "a", "b", None, 3, 4, 5, 6, 7, 8]


def transactions_until(db, until, handle=lambda tr, change: None, **options):
    """The values that each committed transaction of a subscription has handled."""
    subscription = kvorum.Subscription(db, "log", "item", **options)

    def note(tr, change):
        key = "seen", db.count("seen")  # of the transactions that have committed
        handle(tr, change)
        tr.set(key, [*tr.get(key, []), "cleared" if change.cleared else change.value])
        if change.value == until:
            subscription.stop()

    subscription.run(note)
    return [values for _, values in db.items("seen")]


@pytest.mark.parametrize("batch", [1, 4, 100])
def test_a_transaction_handles_whole_commits(kvorum_db, batch):
    """Of any size. Only a commit by itself may exceed the batch."""
    db, sizes = kvorum_db, [*[3] * 35, 1, 250, 2, 99, 2, 1]
    follow(db, None)
    for number, size in enumerate(sizes):
        db.set_many({("item", line): number for line in range(size)})

    handled = transactions_until(db, len(sizes) - 1, batch=batch)

    assert [number for each in handled for number in each] == [n for n, size in enumerate(sizes) for _ in range(size)]
    assert sum(len({*each}) for each in handled) == len(sizes)
    assert all(len(each) <= batch or len({*each}) == 1 for each in handled)


def test_only_a_commit_that_no_transaction_can_hold_is_split(kvorum_db):
    """The smaller batches that it leaves behind split none of the next commits."""
    db = kvorum_db
    follow(db, None)
    for name, size in {"a": 3, "huge": 8, "b": 3, "c": 3}.items():
        db.set_many({("item", name, line): name for line in range(size)})

    def expand(tr, change):
        if change.value == "huge":
            tr.set_many({("copy", *change.key, number): 0 for number in range(4000)})

    handled = transactions_until(db, "c", expand)

    assert handled == [["a"] * 3, *[["huge"] * 2] * 4, ["b"] * 3, ["c"] * 3]


def test_a_large_clear_is_one_commit_of_deletes(kvorum_db):
    """The keys that it leaves do not come again."""
    db = kvorum_db
    db.set_many({("item", 1, number): 0 for number in range(1001)})
    db.set(("item", 3), "last")
    subscription = kvorum.Subscription(db, "log", "item")
    subscription.run(lambda _, change: change.value == "last" and subscription.stop())

    def replace(tr):
        tr.set(("item", 0), "a")
        tr.clear("item", begin=("item", 1), end=("item", 2))
        tr.set(("item", 2), "b")

    db.run(replace)
    assert transactions_until(db, "b") == [["a", *[None] * 1001, "b"]]


def test_a_half_made_copy_goes_on_and_one_of_other_keys_is_made_anew(kvorum_db):
    """The keys that it has already bring their changes too."""
    db = kvorum_db
    db.set_many({("item", 1): "a", ("item", 2): "b", ("other", 1): "c"})
    assert follow(db, "a", batch=1) == ["cleared", "a"]
    db.set(("item", 1), "again")
    assert follow(db, "again") == ["b", "again"]
    assert follow(db, "c", start="other") == ["cleared", "c"]


def test_a_position_of_0_13_within_a_commit_goes_on(kvorum_db):
    """It counts the handled changes. This release stores whole positions in the same form."""
    db, key = kvorum_db, (kvorum_db.db.space / "log").pack("position")
    follow(db, None)
    db.set_many({("item", number): number for number in range(5)})

    async def handle_three(tr):
        *span, version, handled = unpack(await tr.get(key, family=module.FAMILY))
        assert (span, handled) == ([*db.db.space.range("item")], 0)
        tr.set(key, pack((*span, version, 3)), family=module.FAMILY)

    db._run(db.db.client.run(handle_three))
    assert follow(db, 4) == [3, 4]


@pytest.mark.parametrize(
    ("start", "write"),
    [
        ((), lambda tr: tr.increment("writes")),
        ("item", lambda tr: tr.set("item", 1)),
        ("item", lambda tr: tr.delete(("item", 1))),
        ("item", lambda tr: (tr / "item").expire(1, 60)),
        ("item", lambda tr: tr.set_versionstamped_key(("item", "log"), 1)),
        ("item", lambda tr: tr.clear(begin="a", end="z")),
    ],
)
def test_a_handler_that_writes_the_followed_keys_ends_the_run(kvorum_db, start, write):
    """It would handle its own writes for ever. Nothing is committed."""
    db = kvorum_db
    db.set(("item", 1), 1)
    with pytest.raises(kvorum.InvalidRequestError, match="which the subscription follows"):
        kvorum.Subscription(db, "log", start).run(lambda tr, _: write(tr))
    assert [*db.items()] == [(("item", 1), 1)]


@pytest.mark.parametrize("batch", [1, 100])
def test_a_handler_may_complete_the_record_that_has_changed(kvorum_db, batch):
    """Initial values too, and a key that others write twice before the handler comes to it."""
    db, seen = kvorum_db, []
    db.set(("item", 1), {"name": "Tea"})
    subscription = kvorum.Subscription(db, "slugs", "item", batch=batch)

    def add_slug(tr, change):
        seen.append(change.value)
        if change.value is not None and "slug" not in change.value:
            item = tr.get(change.key)
            tr.set(change.key, item | {"slug": item["name"].lower()})
        elif change.key == ("item", 1):
            db.set(("item", 2), {"name": "Rum"})
            db.set(("item", 2), {"name": "Gin"})
        elif change.key == ("item", 2):
            subscription.stop()

    subscription.run(add_slug)
    tea, gin = {"name": "Tea", "slug": "tea"}, {"name": "Gin", "slug": "gin"}
    assert [value for _, value in db.items("item")] == [tea, gin]
    assert seen[:6] == [None, {"name": "Tea"}, tea, {"name": "Rum"}, {"name": "Gin"}, gin]


def test_a_handler_may_delete_what_it_has_handled(kvorum_db):
    """An outbox, whose keys come as initial values and as commits."""
    db = kvorum_db

    def send(subscription, tr, change):
        if change.value is not None:
            tr.increment("sent")
            tr.delete(change.key)
        elif change.key == ("outbox", last):
            subscription.stop()

    for last in 4, 9:
        db.set_many({("outbox", number): "mail" for number in range(last - 4, last + 1)})
        subscription = kvorum.Subscription(db, "mail", "outbox", batch=2)
        subscription.run(functools.partial(send, subscription))
        assert [*db.items()] == [("sent", last + 1)]


@pytest.mark.parametrize("batch", [1, 100])
@pytest.mark.parametrize(
    ("write", "value"), [(lambda tr, key: tr.increment(key), 18), (lambda tr, key: tr.delete(key), None)]
)
def test_a_handler_that_always_answers_its_own_write_ends_the_run(kvorum_db, write, value, batch):
    """It has answered the program's write, and 16 of its own."""
    db = kvorum_db
    db.set(("item", 1), 1)
    subscription = kvorum.Subscription(db, "log", "item", batch=batch)
    with pytest.raises(kvorum.InvalidRequestError, match="write nothing if"):
        subscription.run(lambda tr, change: change.cleared or write(tr, change.key))
    assert db.get(("item", 1)) == value


@pytest.mark.parametrize("batch", [1, 100])
def test_a_handler_may_take_records_through_several_states(kvorum_db, batch):
    """Also if the program resets a record each time before the handler's write has come back."""
    db, resets, done = kvorum_db, iter(range(40)), set()
    db.set_many({("order", number): "new" for number in range(20)})
    subscription = kvorum.Subscription(db, "states", "order", batch=batch)

    def advance(tr, change):
        if change.key == ("order", 0) and change.value == "checked" and next(resets, None) is not None:
            db.set(change.key, "new")
        if not change.cleared and (state := tr.get(change.key)) != "done":
            tr.set(change.key, {"new": "checked", "checked": "done"}[state])
        elif change.value == "done":
            done.add(change.key)
        if len(done) == 20:
            subscription.stop()

    subscription.run(advance)
    assert {value for _, value in db.items("order")} == {"done"}


@pytest.mark.parametrize(
    "write",
    [
        lambda tr, key: tr.set((*key, "copy"), 1),
        lambda tr, key: tr.set_versionstamped_key(key, 1),
        lambda tr, key: tr.clear(begin=key, end="z"),
    ],
)
def test_a_handler_may_write_no_followed_key_beside_that_of_its_change(kvorum_db, write):
    """The initial values could be without end."""
    db = kvorum_db
    db.set(("item", 1), 1)
    with pytest.raises(kvorum.InvalidRequestError, match="follow fewer keys"):
        kvorum.Subscription(db, "log", "item").run(lambda tr, change: change.cleared or write(tr, change.key))
    assert [*db.items()] == [(("item", 1), 1)]


def test_a_handler_may_write_beside_the_followed_keys(kvorum_db):
    """What a function has undone does not count."""
    db = kvorum_db
    subscription = kvorum.Subscription(db, "log", "item")

    @kvorum.transactional
    def refused(tr):
        tr.set(("item", 1), 1)
        raise ZeroDivisionError

    def handle(tr, change):
        tr.clear(end="item")
        tr.set("items", 1)
        with pytest.raises(ZeroDivisionError):
            refused(tr)
        subscription.stop()

    subscription.run(handle)
    assert [*db.keys()] == ["items"]


def test_a_copy_that_comes_without_its_position_is_made_anew(kvorum_db):
    """An import brings the keys alone; a name is the same in a tuple, as a key is."""
    db = kvorum_db
    db.set_many({("item", 1): "a", "log": ["cleared", "a"]})
    assert follow(db, "a") == ["cleared", "a"]
    db.set(("item", 2), "b")
    assert follow(db, "b", name=("log",)) == ["b"]


def test_a_beginning_without_keys_counts(kvorum_db):
    """The next run gets each change since, not only the last value."""
    db = kvorum_db
    assert follow(db, None) == ["cleared"]
    db.set(("item", 1), "a")
    db.set(("item", 1), "b")
    assert follow(db, "b") == ["a", "b"]


def test_a_lock_that_the_handler_lacks_ends_the_run(kvorum_db):
    """Only the loss of the subscription's own is outlasted."""
    election = kvorum.Election(kvorum_db, "boss")
    with pytest.raises(kvorum.LeaseLostError):
        kvorum.Subscription(kvorum_db, "log").run(lambda tr, change: election.confirm(tr))


async def test_a_replica_that_has_lost_its_turn_commits_nothing_more(kvorum_async_db):
    """The one that stood by takes over, and each change counts once."""
    db, taken_over = kvorum_async_db, asyncio.Event()
    slow, other = (kvorum.AsyncSubscription(db, "sum", "item") for _ in range(2))
    runs = []

    async def add(tr, change):
        if not change.cleared:
            tr.add("sum", change.value)

    async def take_over(tr, change):
        await add(tr, change)
        if not change.cleared:
            taken_over.set()

    async def stall(tr, change):
        if change.cleared:
            return
        await add(tr, change)
        await db.client.revoke_lease((await db.client.list_leases())[0].lease_id)
        runs.append(asyncio.create_task(other.run(take_over)))
        await taken_over.wait()

    async with db.watch("sum") as sums:
        await db.set(("item", 1), 1)
        runs.append(asyncio.create_task(slow.run(stall)))
        assert (await anext(sums)).value == 1
        await db.set(("item", 2), 10)
        assert (await anext(sums)).value == 11
    slow.stop()
    other.stop()
    await asyncio.gather(*runs)
    assert await db.get("sum") == 11
    assert await db.client.list_leases() == []


async def test_the_position_moves_while_nothing_changes(kvorum_async_db, monkeypatch):
    """Else it would be older than the history at the next start. Cancelling the run frees its place."""
    monkeypatch.setattr(module, "IDLE_S", 0.1)
    monkeypatch.setattr("kvorum_client.database.watches.commit_reader.PAUSE_S_MAX", 0.01)
    db, positions = kvorum_async_db, set()

    async def handle(tr, change):
        assert change.cleared

    async with db.client.watch(family=module.FAMILY) as watch:
        run = asyncio.create_task(kvorum.AsyncSubscription(db, "idle").run(handle))
        while len(positions) < 3:
            positions.add((await anext(watch)).value)
    run.cancel()
    await asyncio.wait([run])
    assert run.cancelled()
    assert await db.client.list_leases() == []


@pytest.mark.slow
@pytest.mark.parametrize("limit", ["operations", "bytes"])
def test_a_batch_beyond_a_limit_is_split(kvorum_db, limit):
    """Each part commits its own position, also in the middle of one commit's changes."""
    db = kvorum_db

    def handle(tr, change):
        if change.cleared:
            return
        if change.value in broken and db.count("copy"):
            raise ZeroDivisionError
        tr.increment("sum", change.value)
        tr.delete_many(range(300 if limit == "operations" else 0))
        tr.set(("copy", change.value), "x" * 250_000 if limit == "bytes" else "")
        if change.value == 99:
            subscription.stop()

    follow(db, None)
    db.set_many({("item", number): number for number in range(100)})
    subscription, broken = kvorum.Subscription(db, "log", "item", batch=60), [70]
    with pytest.raises(ZeroDivisionError):
        subscription.run(handle)
    assert 0 < db.count("copy") <= 70
    subscription, broken = kvorum.Subscription(db, "log", "item", batch=60), []
    subscription.run(handle)
    assert db.get("sum") == sum(range(100))


def test_one_change_beyond_a_limit_ends_the_run(kvorum_db):
    """Nothing could make it fit."""
    with pytest.raises(kvorum.TooLargeError):
        kvorum.Subscription(kvorum_db, "log", "item").run(lambda tr, change: tr.delete_many(range(10_001)))


async def test_a_cancellation_inside_of_the_handler_is_an_error(kvorum_async_db):
    """Else a task that runs the subscription would end without a word."""

    async def handle(tr, change):
        raise asyncio.CancelledError

    with pytest.raises(RuntimeError, match="was cancelled"):
        await kvorum.AsyncSubscription(kvorum_async_db, "log").run(handle)
