"""The console's requests about tasks."""

from __future__ import annotations

import asyncio
import pickle
from types import SimpleNamespace

import pytest

import kvorum
from tests.process.console_page import folder
from tests.support.stored_tasks import busy_app
from tests.unit.console.conftest import console

APP = folder("shop", "kvorum.tasks")
REQUESTS = ("task-queues", "jobs", "job", "followers", "workers", "schedules")
CHANGES = ("retry-jobs", "cancel-jobs", "discard-jobs", "pause", "forget-schedule")


@pytest.mark.slow
async def test_jobs_workers_and_schedules_are_listed_and_changed(db, page):
    """Each change applies to the states that it is for, and counts only those."""
    async with busy_app(db / "shop") as (app, ids):
        assert [each["app"] for each in (await page.ask("find-queues"))["apps"]] == [APP]
        for state, job_id in ids.items():
            found = await page.ask("jobs", app=APP, queue="mail", state=state)
            assert ([row["id"] for row in found["rows"]], found["stats"][state]) == ([job_id], 1)
        done = (await page.ask("job", app=APP, id=ids["done"]))["job"]
        assert done["arguments"]["forms"]["json"] == '[["succeed","mail"],{}]'
        assert done["result"]["forms"]["json"] == '{"sent":"mail"}'
        (worker,) = (await page.ask("workers", app=APP))["rows"]
        assert (worker["alive"], worker["running"], worker["queues"]) == (True, 1, ["mail"])
        assert [row["name"] for row in (await page.ask("schedules", app=APP))["rows"]] == ["mail"]

        await page.ask("pause", app=APP, queue="mail", paused=True)
        everything = " ".join([*ids.values(), "missing"])
        counts = [(await page.ask(name, app=APP, ids=everything))["count"] for name in reversed(CHANGES[:3])]
        await page.ask("forget-schedule", app=APP, name="mail")

        assert counts == [1, 3, 4]
        stats = await app.queue("mail").astats()
        assert (stats.paused, stats.waiting, stats.dead, stats.running) == (True, 4, 0, 0)
        assert (await page.ask("job", app=APP, id=ids["dead"]))["job"] is None
        assert (await page.ask("schedules", app=APP))["rows"] == []


@pytest.mark.parametrize("codec", ["json", "cbor", SimpleNamespace(encode=pickle.dumps, decode=pickle.loads)])
async def test_change_of_an_expired_job_enqueues_a_hook_that_the_program_can_read(db, page, codec):
    """The console does not know the program's codec."""
    app = kvorum.Tasks((db / "shop").with_codec(codec))
    app.on_failure(lambda job: job, name="hook")
    late = app.task(name="late")(lambda: None).using(expires=0.001)
    jobs = [await late.aenqueue(), await late.aenqueue()]
    await asyncio.sleep(0.01)
    for name, job in zip(("retry-jobs", "cancel-jobs"), jobs, strict=True):
        await page.ask(name, app=APP, ids=job.id)
    assert [(await job.ainfo()).state for job in jobs] == ["waiting", "cancelled"]
    hooks = [each for each in await app.queue("default").ajobs("waiting") if each.task != "late"]
    assert [each.arguments for each in hooks] == [([job.id], {}) for job in jobs]


async def test_followers_are_counted_up_to_a_limit(db, page, monkeypatch):
    """The answer says whether there may be more. Selected jobs don't count as followers."""
    monkeypatch.setattr("kvorum.console.tasks.FOLLOWERS_MAX", 3)
    step = kvorum.Tasks(db / "shop").task(name="step")(lambda: None)
    chain = [await step.aenqueue()]
    for _ in range(5):
        chain.append(await step.using(after=chain[-1:]).aenqueue())

    selections = chain[:1], chain[2:4], chain[5:]
    found = [await page.ask("followers", app=APP, ids=" ".join(job.id for job in each)) for each in selections]
    assert [(each["count"], each["complete"]) for each in found] == [(4, False), (2, True), (0, True)]


async def test_pages_hold_each_job_once_and_a_filter_looks_beyond_one(db, page):
    """The filter ignores case and accents."""
    task = kvorum.Tasks(db / "shop").task(name="greet")(lambda name: name)

    async def fill(tr):
        return [(await task.using(tr=tr).aenqueue(f"Name {number}")).id for number in range(120)]

    ids, listed, asked = await db.run(fill), [], {"app": APP, "queue": "default", "state": "waiting"}
    found = {"next": ""}
    while found["next"] is not None:
        found = await page.ask("jobs", **asked, **{"from": found["next"]})
        listed += [row["id"] for row in found["rows"]]

    assert listed == ids
    assert [row["id"] for row in (await page.ask("jobs", **asked, text="náme 119"))["rows"]] == ids[-1:]


@pytest.mark.parametrize("name", REQUESTS + CHANGES)
async def test_other_folders_and_other_subspaces_are_refused(url, db, name):
    """A console that is confined to a subspace reaches no tasks outside of it."""
    async with console(url, "other") as page:
        for app in (APP, folder("other", "keys"), "", "r2f", "zz"):
            assert await page.code(name, app=app) == "invalid"


async def test_foreign_keys_and_bad_arguments_are_refused_in_words(db, page):
    """Nothing is written for a queue that does not exist."""
    for key in (("job", "x"), ("worker", "x"), ("schedule", "x")):
        await db.set(("shop", "kvorum.tasks", *key), [1])
    asked = [
        ("schedules", {}),
        ("cancel-jobs", {"ids": "y " * 101}),
        ("jobs", {"queue": "q", "state": "sleeping"}),
        ("jobs", {"queue": "q", "state": "dead", "from": "no hex"}),
        ("pause", {"queue": "typo", "paused": True}),
    ]

    assert [await page.code(name, app=APP, **fields) for name, fields in asked] == ["invalid"] * len(asked)
    about_damage = [("job", {"id": "x"}), ("workers", {}), ("cancel-jobs", {"ids": "x"})]
    assert [await page.code(name, app=APP, **fields) for name, fields in about_damage] == [None] * 3
