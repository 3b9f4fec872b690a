"""``kvorum tasks``."""

from __future__ import annotations

import asyncio
import json

import pytest

import kvorum
from tests.support import harness
from tests.support.stored_tasks import busy_app

pytestmark = pytest.mark.process


async def test_jobs_are_listed_shown_and_changed(tmp_path):
    """What is not there gives exit code 3, and a wrong command line 2."""
    url = f"file:{tmp_path}/data"

    async def run(*arguments, code=0):
        done = await asyncio.to_thread(harness.kvorum, "tasks", *arguments, "--url", url)
        assert done.returncode == code, done.stderr
        return done.stdout

    async with kvorum.connect_async(url) as db, busy_app(db) as (app, ids):
        await run("pause", "mail")
        assert (await run("list")).splitlines()[1].split()[:8] == ["mail", "(paused)", *"111111"]
        listed = json.loads(await run("list", "--output", "json"))
        assert [len(listed[name]) for name in ("queues", "workers", "schedules")] == [1, 1, 1]
        assert (
            await run("jobs", "mail", "dead")
            == f'{ids["dead"]}\tmail\t1\t[["fail", "mail"], {{}}]\tValueError: mail and a second line\n'
        )
        assert (await run("jobs", "mail", "done")).endswith('\t{"sent": "mail"}\n')
        assert json.loads(await run("show", ids["done"]))["result"] == {"sent": "mail"}
        assert await run("retry", "--dead", "mail") == "1 retried\n"
        assert await run("cancel", ids["running"], ids["done"], code=3) == "1 cancelled\n"
        assert await run("purge", "mail", "waiting") == "2 deleted\n"
        await run("resume", "mail")
        assert (await app.queue("mail").astats())[:4] == (0, 1, 0, 0)
        assert not (await app.queue("mail").astats()).paused
        for arguments, code in ((("pause", "typo"), 3), (("show", "x"), 3), (("purge", "mail", "running"), 2)):
            await run(*arguments, code=code)
        await run("delete", "mail", code=2)
        await app.queue("mail").apurge()
        assert await run("delete", "mail") == "deleted\n"


def test_workflow_is_retried_and_purged_with_one_command_each(tmp_path, kvorum_tasks):
    """A damaged job in the same queue is listed with its fault."""
    url = f"file:{tmp_path}/data"
    with kvorum.connect(url) as db:
        app = kvorum.Tasks(db)
        step = app.task(name="step", attempts=1)(lambda: 1 / 0)
        follower = step.using(after=[step.enqueue()]).enqueue()
        kvorum_tasks.run(app)

        def run(*arguments):
            return harness.kvorum("tasks", *arguments, "--url", url)

        assert "was not retried: it waits for a job that is dead" in run("retry", follower.id).stderr
        assert run("retry", "--dead", "default").stdout == "2 retried\n"
        db.set(("kvorum.tasks", "job", step.enqueue().id), [])
        assert "its record is damaged" in run("jobs", "default", "waiting").stdout
        assert run("purge", "default", "waiting", "delayed").stdout == "3 deleted\n"
        assert kvorum_tasks.run(app) == []


def test_names_send_no_codes_to_the_terminal(tmp_path):
    """Neither as text nor as JSON, which still holds the name itself."""
    url, name = f"file:{tmp_path}/data", "a\x1b[2J\x9b31m\nz"
    with kvorum.connect(url) as db:
        job = kvorum.Tasks(db).task(name=name, queue=name)(lambda _: None).enqueue(name)
        commands = ("list",), ("jobs", name, "waiting"), ("show", job.id)
        listed, jobs, shown = (harness.kvorum("tasks", *each, "--url", url).stdout for each in commands)
    assert listed.splitlines()[1].split()[:2] == [r"a\x1b[2J\x9b31m\nz", "1"]
    assert (jobs.split("\t")[0], json.loads(shown)["queue"]) == (job.id, name)
    assert not {"\x1b", "\x9b"} & {*listed, *jobs, *shown}


def test_job_is_enqueued_by_name(tmp_path, kvorum_tasks):
    """Its options mean what they mean in Python."""
    url = f"file:{tmp_path}/data"

    def enqueue(*arguments):
        return harness.kvorum("tasks", "enqueue", "repeat", *arguments, "--url", url)

    with kvorum.connect(url) as db:
        app = kvorum.Tasks(db)
        repeat = app.task(name="repeat")(lambda text, times: text * times)
        done = enqueue("--args", '["é "]', "--kwargs", '{"times": 2}', "--key", "daily", "--timeout", "30")
        assert "no worker serves the queue 'default'" in done.stderr
        first = repeat.using(key="daily").enqueue("other", 1)
        assert done.stdout == first.id + "\n"
        options = ["--queue", "mail", "--priority", "-3", "--delay", "600", "--expires", "900", "--after", first.id]
        options += ["--args", "[2, 3]"]
        info = app.job(json.loads(enqueue(*options, "--meta", '{"a": 1}', "--output", "json").stdout)["id"]).info()
        assert (info.queue, info.priority, [*info.after], info.meta) == ("mail", -3, [first.id], {"a": 1})
        assert [round(each - info.enqueued_at) for each in (info.due_at, info.expires_at)] == [600, 900]
        for arguments, text in ((("Ana",), "unexpected argument 'Ana'"), (("--delay", "1", "--at", "1"), "not both")):
            done = enqueue(*arguments)
            assert (done.returncode, text in done.stderr) == (2, True)
        assert [app.job(each.id).result() for each in kvorum_tasks.run(app)] == ["é é ", 6]
