"""A job that is incomplete, inconsistent or huge costs only itself."""

from __future__ import annotations

import asyncio
import importlib
import json
import pickle
import random
import re

import pytest

from kvorum_client import TooLargeError, Transaction
from kvorum_client.tasks._logging import scopes
from kvorum_client.tasks._stored import damage, schema, steps
from kvorum_client.tasks._stored.records import STATES, UNFINISHED, Options, Record
from kvorum_client.tasks._stored.store import encode
from kvorum_client.tasks.inspection import Inspection
from tests.unit.tasks import programs
from tests.unit.tasks.programs import simulated
from tests.unit.tasks.workflows import Program

clock = programs.clock

VALUES = [..., None, True, -1, 0.5, 10**30, float("nan"), "", "\ud800", "é" * 6000, [], [[]], [1, 2], {"a": 1}]
"""The first stands for a missing field."""
WHOLE = [b"", b"null", b"[]", b"{}", b"\xff", b'{"id":', b"[" * 5000]


def damaged(record, field, value):
    if field is None:
        return value
    return json.dumps({name: each for name, each in (record | {field: value}).items() if each is not ...}).encode()


async def spoil(program, state, seed):
    """A job in this state for each field, with that field damaged in its record, its waiting copy, or both."""
    chance, store = random.Random(f"{state}{seed}"), program.app.store
    harms = [(field, chance.choice(VALUES)) for field in Record.__annotations__] + [(None, each) for each in WHOLE]
    after = [await program.plain.aenqueue("first")] if state == "held" else None
    jobs = await program.fill(range(len(harms)), program.plain.using(delay=int(state == "delayed"), after=after))

    async def write(tr):
        for number, (job, harm) in enumerate(zip(jobs, harms, strict=True)):
            record = await store.record(tr, job.id)
            if state == "running":  # at a worker that has died
                store.move(tr, [(record, record := steps.claimed(record, Options(), "gone", number))])
                tr.set(schema.WORKER.key(store.space, "gone"), chance.choice(WHOLE))
            own, copy = schema.JOB.key(store.space, job.id), store.entry(record)
            for key in chance.choice([[own], [copy], [own, copy], [own, copy]]) if state == "waiting" else [own]:
                tr.set(key, damaged(record, *harm))

    await program.db.client.run(write)
    return dict(zip(jobs, harms, strict=True))


async def listed(program, states=STATES):
    await program.queue.astats()
    inspection = Inspection(program.db.space, program.db.codec)
    await program.db.client.run(lambda tr: inspection.count(tr, "default", "waiting"))
    return {job.id: job for state in states for job in await program.queue.ajobs(state)}


@pytest.mark.extended(after=3)
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("state", ["waiting", "delayed", "running", "held"])
@simulated
async def test_damaged_job_runs_once_or_ends_with_a_reason(site, state, seed):
    """The worker lives, a sound job runs, and the counts end at zero."""
    program = Program(site, "a", attempts=1)
    harms, sound = await spoil(program, state, seed), await program.plain.aenqueue("sound")
    await program.work(slots=10)

    assert await sound.aresult(10) == "sound"
    await asyncio.sleep(5)
    found = await listed(program)
    assert not program.running.done()
    for number, (job, harm) in enumerate(harms.items()):
        info = await job.ainfo()
        assert info.state not in UNFINISHED, harm
        assert found[job.id].state == info.state
        assert program.begun.count(number) == (info.state == "done"), harm
        assert info.state == "done" or info.error, harm
    assert [harms.get(job) for job in await listed(program, UNFINISHED)] == []
    assert (await program.queue.astats())[:3] == (0, 0, 0)


@pytest.mark.extended(after=2)
@pytest.mark.slow
@pytest.mark.parametrize("state", ["waiting", "delayed", "running", "held"])
@simulated
async def test_damaged_jobs_are_listed_and_cancelled(site, state):
    """No worker is needed, and no entry stays behind to run later."""
    program = Program(site, "a")
    harms = await spoil(program, state, "cancel")
    found = await listed(program)
    assert {job.id for job in harms} <= {*found}

    await asyncio.gather(*(program.app.job(each).acancel() for each in found))

    assert {*await listed(program, ["cancelled"])} == {*found}
    assert not await program.db.client.get_range(*schema.WAITING.range(program.app.store.space, "default"))
    assert (await program.queue.astats())[:3] == (0, 0, 0)


def test_any_value_of_any_field_leaves_a_record_that_loads_unchanged():
    """Otherwise a worker would repair one job for ever."""
    sound = {"id": "1", "task": "t", "queue": "q", "lane": "t", "priority": 0, "arguments": "W10=", "state": "waiting"}
    sound |= {"attempts": 0, "enqueued": 1, "due": 1}
    assert "damaged" not in damage.load(json.dumps(sound).encode())
    for field in Record.__annotations__:
        for value in VALUES:
            once = json.dumps(damage.load(damaged(sound, field, value)))
            assert json.dumps(damage.load(once.encode())) == once, (field, value)


USUAL = {"id": "1", "task": "t", "queue": "q", "lane": "", "priority": -3, "arguments": "W10=", "state": "running"}
USUAL |= {"attempts": 1, "enqueued": 1.5, "due": 1, "keep": 60.0, "worker": "w", "claim": 1, "ahead": False}
USUAL |= {"started": 2.5, "attempts_max": 5, "backoff": 1.0, "on_failure": ["a", "b"], "trace": {"a": "b"}, "key": "0a"}


@pytest.mark.slow
def test_usual_record_loads_as_if_each_field_were_tested(monkeypatch):
    """Values at the edges of the tests in each field, and texts with one byte changed."""
    edges = [0, 0.05, 10**7, 10**9, 2**53, 10**18, 2**63, "a", "abc", "A===", "=", "done", "\\", ["a"] * 101, ["a", 1]]
    records = [USUAL | {field: value} for field in Record.__annotations__ for value in VALUES[1:] + edges]
    texts = [sound := encode(USUAL), *map(encode, records), b"{}"]
    for at in range(len(sound)):
        texts += [sound[:at] + new + sound[at + 1 :] for new in (b"", b"0", b",", b'"', b"}", b"]", b"\\", b"\xff")]

    def loaded():
        return [repr(damage.load(each)) for each in texts] + [damage.load(sound, id=each) for each in ("2", "\ud800")]

    assert damage._USUAL.fullmatch(sound)
    quickly = loaded()
    monkeypatch.setattr(damage, "_USUAL", re.compile(b"(?!)"))
    assert quickly == loaded()


@pytest.mark.slow
@pytest.mark.parametrize("is_watching", [False, True])
@simulated
async def test_job_under_another_key_than_its_fields_name_runs_once(site, is_watching):
    """The worker may meet the key in a read or in its watch."""
    program = Program(site, "a")
    store, ranks = program.app.store, [("", 0, 1), ("", 0, 1.5), ("", 7, "soon"), (None, 0, 1), (3,), ("other", 0, 1)]

    async def misfile(tr):
        for number, rank in enumerate(ranks):
            record = await store.record(tr, await store.put(tr, *program.plain.job_for([number], {}, store.codec)))
            tr.delete(store.entry(record))
            tr.set(schema.WAITING.key(store.space, "default", *rank, record["id"]), json.dumps(record).encode())

    if is_watching:
        await program.work()
        await asyncio.sleep(0.5)
    await program.db.client.run(misfile)
    if not is_watching:
        assert len(await listed(program)) == len(ranks)
        await program.work()

    await (await program.plain.aenqueue(len(ranks))).aresult(10)
    assert program.begun == [*range(len(ranks) + 1)]
    assert (await program.queue.astats()).waiting == 0


async def enqueue_padded(program, value, size, **options):
    store = program.app.store
    fields, arguments = program.plain.using(**options).job_for([value], {}, store.codec)
    job_id = await program.db.client.run(lambda tr: store.put(tr, fields | {"padding": "x" * size}, arguments))
    return program.app.job(job_id)


@pytest.mark.slow
@simulated
async def test_huge_job_becomes_a_dead_letter(site, caplog):
    """The log says why, and the next job runs."""
    program = await Program(site, "a").work()
    job = await enqueue_padded(program, "huge", damage.RECORD_BYTES_MAX)

    assert await (await program.plain.aenqueue(1)).aresult(10) == 1
    assert (await job.ainfo()).state == "dead"
    assert f"job {job.id} of plain is now a dead letter: its record is damaged: it takes" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize(("options", "end"), [({"delay": 1}, "done"), ({}, "done"), ({"expires": 1}, "cancelled")])
@simulated
async def test_batches_fit_the_limit_of_a_transaction(site, monkeypatch, options, end):
    """The limit is far below the usual one, and the worker finds it out."""
    program, commit = Program(site, "a"), Transaction.commit

    async def limited(tr):
        if tr.size()[1] > 50_000:
            raise TooLargeError(str(tr.size()))
        return await commit(tr)

    monkeypatch.setattr(Transaction, "commit", limited)
    for number in range(20):
        await enqueue_padded(program, number, 5000, **options)
    await asyncio.sleep(1)
    await program.work(slots=20)
    await asyncio.sleep(10)

    assert getattr(await program.queue.astats(), end) == 20


@pytest.mark.parametrize("arguments", [b"[2,3]", b"[[2],null]", b'["ab",{}]', b"[]"])
@simulated
async def test_arguments_of_another_shape_make_a_dead_letter_that_names_the_shape(site, arguments):
    """A program in another language has written them."""
    program = await Program(site, "a").work()
    fields, _ = program.plain.job_for([1], {}, program.db.codec)
    await program.db.client.run(lambda tr: program.app.store.put(tr, fields, arguments))
    await asyncio.sleep(2)

    (dead,) = await program.queue.ajobs("dead")
    assert "must be [args, kwargs]" in dead.to_dict()["error"]


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"arguments": "W1sxXSx7\u00a0fV0="}, "'arguments'"),
        ({"lane": "plainer"}, "the lane"),
        ({"task": "pla"}, "the lane"),
        ({"task": "\0", "lane": "\0"}, None),
    ],
)
@simulated
async def test_nearly_sound_job_holds_up_no_other(site, fields, reason):
    """A job without a reason waits for a worker that has its task."""
    program = Program(site, "a", limit=1)
    store = program.app.store
    sound, arguments = program.plain.job_for([1], {}, store.codec)

    async def put(tr):
        record = await store.record(tr, await store.put(tr, sound, arguments))
        store.move(tr, [(record, record | fields)])
        return program.app.job(record["id"])

    odd, other = await program.db.client.run(put), await program.plain.aenqueue(2)
    await program.work()

    assert await other.aresult(10) == 2
    info = await odd.ainfo()
    assert reason in info.error if reason else info.state == "waiting"


@pytest.mark.slow
def test_record_of_any_depth_can_be_stored_and_sent_to_a_child():
    """Python reads deeper values than it writes or pickles."""
    sound = {"id": "1", "task": "t", "queue": "q", "lane": "", "priority": 0, "arguments": "W10=", "state": "waiting"}
    head = json.dumps(sound | {"attempts": 0, "enqueued": 1, "due": 1})[:-1]
    for depth in range(1, 1100):
        record = damage.load(f'{head}, "meta": {{"a": {"[" * depth}{"]" * depth}}}}}'.encode())
        assert pickle.loads(pickle.dumps(record)) == json.loads(json.dumps(record))
        assert ("damaged" in record) == (depth >= 200)


@pytest.mark.slow
@pytest.mark.parametrize("expires", [None, 0.1])
@simulated
async def test_large_context_is_not_multiplied_by_failure_hooks(site, monkeypatch, expires):
    """The record names no hooks, so it is light enough. The limit of a transaction is a tenth of the usual one."""
    program, commit, heard = Program(site, "a", attempts=1), Transaction.commit, []

    async def limited(tr):
        if tr.size()[1] > 1_000_000:
            raise TooLargeError(str(tr.size()))
        return await commit(tr)

    async def hook(job):
        heard.append(job.id)

    monkeypatch.setattr(Transaction, "commit", limited)
    store = program.app.store
    fields, arguments = program.plain.using(expires=expires).job_for(["bad"], {}, store.codec)
    job = await program.db.client.run(lambda tr: store.put(tr, fields | {"context": {"a": "x" * 100_000}}, arguments))
    for name in "abcde":
        program.app.on_failure(hook, name=name)
    await asyncio.sleep(1)
    await program.work()
    await asyncio.sleep(10)

    assert heard == [job] * 5


@pytest.mark.parametrize("value", [5, [5]])
def test_trace_that_is_no_text_is_ignored(value):
    """A child enters the span before the attempt, where an exception would end the child or lose the job."""
    importlib.import_module("opentelemetry.trace")
    trace = dict.fromkeys(("traceparent", "tracestate", "baggage"), value)
    with scopes.span({"id": "1", "task": "t", "queue": "q", "attempts": 1, "trace": trace}):
        pass
