"""What a transaction promises when the function around it is careless, and `run` when many change the same key."""

from __future__ import annotations

import asyncio
import contextlib
import inspect

import pytest

from kvorum_client import (
    ConflictError,
    KvorumError,
    OutcomeUnknownError,
    TransactionClosedError,
    TransactionTooOldError,
)

COUNTER = b"counter"
DATA = ("Data", "Data | None", "bytes", "bytes | None")


async def increment(transaction):
    """Read, then write one more."""
    transaction.set(COUNTER, b"%d" % (int(await transaction.get(COUNTER) or b"0") + 1))


# --- what is no key or value ---


async def outcome(call, arguments):
    """What a call gives, now or when it is awaited; an iterator is not asked for anything."""
    result = call(**arguments)
    return await result if inspect.isawaitable(result) else result


@pytest.mark.parametrize("wrong", [5, [48, 49]])
async def test_calls_anything_but_bytes_or_text_is_a_type_error_before_anything_is_sent(client, store, nodes, wrong):
    """Each parameter that is declared as bytes, of each public call, is tried; and each family."""
    tried = 0
    for make in (lambda: client, client.transaction, lambda: client.transaction().snapshot):
        for name, call in inspect.getmembers(type(make()), inspect.isfunction):
            parameters = inspect.signature(call).parameters
            if name.startswith("_"):
                continue
            for bad, declared in parameters.items():
                if declared.annotation not in DATA and bad != "family":
                    continue
                value = b"family" if bad == "family" else wrong
                good = {
                    other: b"0123456789"
                    for other, its in parameters.items()
                    if other != "self" and its.default is its.empty
                }
                with pytest.raises(TypeError, match=f"{bad} must be"):
                    await outcome(getattr(make(), name), {**good, bad: value})
                tried += 1

    assert tried > 40
    assert not nodes[0].calls


# --- failures that the function caught ---


async def test_run_function_that_is_not_async_is_a_type_error(client, store):
    """It says what to pass; a lambda that calls an async function is one."""

    def plain(tr):
        tr.set(b"k", b"plain")

    async def write(tr, value):
        tr.set(b"k", value)

    with pytest.raises(TypeError, match=r"^pass an async function to run: .*plain.* returned NoneType"):
        await client.run(plain)
    assert store.newest(b"k") is None
    await client.run(lambda tr: write(tr, b"async"))
    assert store.newest(b"k") == b"async"


async def test_run_failed_read_that_was_caught_begins_again(client, store, nodes):
    """The counter does not begin anew because somebody took a failure for an absent key."""
    store.put(COUNTER, b"41")
    too_old = {"value": b"", "found": False, "error": "too old", "error_code": "TRANSACTION_TOO_OLD"}
    nodes[0].on("get", [too_old, store.get_newest])

    async def careless(transaction):
        try:
            count = int(await transaction.get(COUNTER) or b"0")
        except KvorumError:
            count = 0
        transaction.set(COUNTER, b"%d" % (count + 1))

    await client.run(careless)

    assert store.newest(COUNTER) == b"42"


async def test_commit_after_a_failed_read_raises_its_error(client, store, nodes):
    """Also without writes, for the result may rest on it; and nothing is sent."""
    nodes[0].on("get", {"value": b"", "found": False, "error": "gone", "error_code": "TRANSACTION_TOO_OLD"})
    for write in (True, False):
        transaction = client.transaction()
        with pytest.raises(TransactionTooOldError) as caught:
            await transaction.snapshot.get(b"k")
        if write:
            transaction.set(b"k", b"v")
        with pytest.raises(TransactionTooOldError) as raised:
            await transaction.commit()
        assert raised.value is caught.value

    assert not store.commits


async def test_run_conflict_that_was_caught_begins_again(client, store):
    """The function committed by itself and took no notice of the conflict."""
    bodies = 0

    async def careless(transaction):
        nonlocal bodies
        bodies += 1
        await increment(transaction)
        if bodies == 1:
            store.put(COUNTER, b"41")
        with contextlib.suppress(ConflictError):
            await transaction.commit()

    await client.run(careless)

    assert (store.newest(COUNTER), bodies) == (b"42", 2)


async def test_run_commit_that_was_cut_off_by_a_timeout_is_unknown(client, store, nodes):
    """Nobody knows what became of it, so it is neither a success nor done again."""

    async def hang(_):
        await asyncio.sleep(30)

    nodes[0].on("atomicCommit", hang)

    async def hasty(transaction):
        transaction.set(b"k", b"v")
        try:
            async with asyncio.timeout(0.05):
                await transaction.commit()
        except TimeoutError:
            pass

    with pytest.raises(OutcomeUnknownError):
        await client.run(hasty)


async def test_run_error_after_the_commit_does_not_begin_again(client, store):
    """What the function does after its commit may conflict on its own account."""

    async def body(transaction):
        await increment(transaction)
        await transaction.commit()
        text = "of something else"
        raise ConflictError(text)

    with pytest.raises(ConflictError, match="something else"):
        await client.run(body)

    assert store.newest(COUNTER) == b"1"


async def test_run_cancelled_transaction_is_a_result(client, store):
    """Who cancels wants nothing written."""

    async def body(transaction):
        await increment(transaction)
        transaction.cancel()
        return "nothing to do"

    assert await client.run(body) == "nothing to do"
    assert not store.commits


# --- one commit ---


async def test_commit_twice_at_once_applies_once(client, store):
    """The second one is refused, also while the first is still looking for its read version."""
    transaction = client.transaction()
    transaction.add_read_conflict_key(b"other")
    transaction.set_versionstamped_key(b"log/" + bytes(10), b"v")

    results = await asyncio.gather(transaction.commit(), transaction.commit(), return_exceptions=True)

    assert [int, TransactionClosedError] == [type(result) for result in results]
    assert 1 == len(store.commits)


async def test_commit_waits_for_reads_under_way_and_depends_on_them(client, store, nodes):
    """A read that was begun before the commit is part of the transaction."""
    answer = asyncio.Event()

    async def late(request):
        reply = store.get_newest(request)
        await answer.wait()
        return reply

    nodes[0].on("get", late)
    transaction = client.transaction()
    transaction.set(b"k", b"v")
    read = asyncio.create_task(transaction.get(b"seen"))
    while not nodes[0].count("get"):
        await asyncio.sleep(0)
    commit = asyncio.create_task(transaction.commit())
    await asyncio.sleep(0)
    store.put(b"seen", b"by others")
    answer.set()

    with pytest.raises(ConflictError):
        await commit
    assert await read is None


# --- many at once ---


@pytest.mark.slow
async def test_run_fifty_tasks_with_one_counter_all_succeed(client, store):
    """They take turns by age, so hardly any attempt is in vain and nobody gives up."""
    attempts = 0

    async def counted(transaction):
        nonlocal attempts
        attempts += 1
        await increment(transaction)

    async def task():
        for _ in range(10):
            await client.run(counted)

    await asyncio.gather(*(task() for _ in range(50)))

    assert store.newest(COUNTER) == b"500"
    assert attempts < 1000
    assert not client._contention.queues


@pytest.mark.slow
async def test_run_conflicts_with_others_go_on_until_the_time_is_over(client, store, nodes):
    """More than a few dozen conflicts are no reason to give up, the time is; and nobody spins."""
    conflict = {"success": False, "error": "conflict", "error_code": "CONFLICT"}
    nodes[0].on("atomicCommit", [conflict] * 40 + [store.commit])
    await client.run(increment)
    assert store.newest(COUNTER) == b"1"

    nodes[0].on("atomicCommit", conflict)
    before = nodes[0].count("atomicCommit")
    with pytest.raises(ConflictError):
        await client.run(increment, timeout_s=0.5)
    assert nodes[0].count("atomicCommit") - before < 500


async def test_run_turn_that_lasts_too_long_passes_on(client, store, monkeypatch):
    """A function that hangs holds up nobody for long."""
    monkeypatch.setattr("kvorum_client._transactions.contention.TURN_S", 0.05)
    hanging, release = asyncio.Event(), asyncio.Event()
    bodies = 0

    async def hang(transaction):
        nonlocal bodies
        bodies += 1
        await increment(transaction)
        if bodies == 1:
            store.put(COUNTER, b"1")
        else:
            hanging.set()
            await release.wait()

    first = asyncio.create_task(client.run(hang))
    await hanging.wait()
    await client.run(increment)
    assert store.newest(COUNTER) == b"2"
    release.set()
    await first

    assert store.newest(COUNTER) == b"3"
