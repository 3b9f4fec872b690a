"""Jobs of tasks in every state, made by a real worker."""

from __future__ import annotations

import asyncio
import contextlib

import kvorum
from kvorum_client.tasks._parent.engine import Engine, LoopExecutor
from tests.support.waiting import eventually


@contextlib.asynccontextmanager
async def busy_app(db, name="mail"):
    """A queue, a task and a schedule of this name; gives the app, and the id of the one job in each state."""
    app = kvorum.Tasks(db)

    @app.task(name=name, queue=name, attempts=1)
    async def work(how, text=name):
        if how == "fail":
            message = f"{text}\nand a second line"
            raise ValueError(message)
        if how == "hang":
            await asyncio.Event().wait()
        return {"sent": text}

    async def reaches(job, state):
        async def has():
            return (await job.ainfo()).state == state

        await eventually(has, f"the job is {state}")
        return job.id

    app.schedule(name, work, every=100 * 86_400, args=["succeed"])
    engine = Engine(app, db, LoopExecutor(app, db, 1), queues=[name], ttl=300)
    working = asyncio.create_task(engine.run())
    try:
        ids = {
            state: await reaches(await work.aenqueue(how, name), state)
            for how, state in (("succeed", "done"), ("fail", "dead"), ("hang", "running"))
        }
        ids |= {state: (await work.using(delay=3600).aenqueue("succeed")).id for state in ("delayed", "cancelled")}
        await app.job(ids["cancelled"]).acancel()
        # No worker knows this task, so none claims the job ahead either.
        unknown = kvorum.Tasks(db).task(name="unknown", queue=name)(lambda: None)
        ids["waiting"] = (await unknown.aenqueue()).id
        await eventually(lambda: db.client.run(app.store.schedules), "the schedule is stored")
        yield app, ids
    finally:
        engine.stop(0)
        await working
