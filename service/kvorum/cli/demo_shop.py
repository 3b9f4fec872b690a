"""A little shop that ``kvorum demo --keep`` leaves running beside its nodes, to fill the views of the console."""

from __future__ import annotations

import asyncio
import os
import random
import socket
import sys
from typing import TYPE_CHECKING, Final

from kvorum_client.database import AsyncTransaction, connect_async
from kvorum_client.queues.aio import AsyncQueue
from kvorum_client.tasks import Tasks
from kvorum_client.tasks._parent.engine import Engine, LoopExecutor
from kvorum_idl.endpoints import split_endpoint

if TYPE_CHECKING:
    from kvorum_client.database import AsyncDatabase

KEEP_S: Final = 600


async def _fill_tasks(app: Tasks) -> None:
    """Jobs in every state. No worker serves the queue ``reports``."""

    @app.task(name="shop.send_receipt", queue="mail", keep=KEEP_S, final=ValueError)
    async def send_receipt(order: int, to: str) -> dict[str, object]:
        await asyncio.sleep(random.uniform(0.1, 2))
        if "@" not in to:
            msg = f"{to!r} is no mail address"
            raise ValueError(msg)
        return {"order": order, "sent_to": to}

    @app.task(name="shop.take_order", keep=KEEP_S)
    async def take_order(tr: AsyncTransaction) -> int:
        order = int(await tr.get("last order", 1000)) + 1
        tr.set("last order", order)
        tr.set(("order", order), {"state": "paid", "cents": random.randrange(500, 9000)}, ttl=KEEP_S)
        await send_receipt.using(tr=tr).aenqueue(order, f"customer{order}@example.com")
        return order

    @app.task(name="shop.rebuild_index", keep=KEEP_S)
    async def rebuild_index(seconds: float) -> None:
        await asyncio.sleep(seconds)

    @app.task(name="shop.sales_report", queue="reports")
    async def sales_report(month: int) -> int:
        return month

    app.schedule("orders", take_order, every=5)
    app.schedule("search index", rebuild_index, every=300, args=[290])
    await rebuild_index.aenqueue(290)
    await take_order.aenqueue()
    for order, address in ((998, "customer998.example.com"), (999, "")):
        await send_receipt.aenqueue(order, address)
    await send_receipt.using(delay=86_400).aenqueue(1000, "customer1000@example.com")
    reports = [await sales_report.aenqueue(month=month) for month in range(1, 13)]
    await reports[-1].acancel()


async def _fill_queue(db: AsyncDatabase) -> None:
    async with AsyncQueue(db, "parcels") as parcels:
        for order in range(995, 1000):
            await parcels.put({"order": order})
        if (job := await parcels.take()) is not None:
            await parcels.fail(job, "the carrier knows no such postcode", retry=False)


def _listens(endpoint: str) -> bool:
    """A node that is only slow does."""
    with socket.socket() as probe:
        return probe.connect_ex(split_endpoint(endpoint)) == 0


async def run(url: str) -> None:
    """Print a line once all is there; end when all nodes have."""
    async with connect_async(url) as db, db.lock("stocktaking", ttl=KEEP_S):
        app, endpoints = Tasks(db), db.client.endpoints
        await _fill_tasks(app)
        await _fill_queue(db)
        engine = Engine(app, db, LoopExecutor(app, db, 4), queues=["default", "mail"])
        working = asyncio.create_task(engine.run())
        print("ready", flush=True)
        while not working.done() and any(map(_listens, endpoints)):  # noqa: ASYNC110 - nothing tells of their end
            await asyncio.sleep(2)
        os._exit(0)  # there is nobody to give the lock and the jobs back to


if __name__ == "__main__":
    asyncio.run(run(sys.argv[1]))
