"""
A small shop whose replicas share everything through kvorum: sessions, a rate limit, orders and a nightly job.

    uvicorn --app-dir docs/shop shop:app
"""

import asyncio
import contextlib
import datetime as dt
import math
import os
import secrets
from collections.abc import AsyncIterator
from typing import Annotated, Any, Literal

from fastapi import Cookie, Depends, FastAPI, HTTPException, Path, Request, Response
from fastapi.exceptions import RequestValidationError
from fastapi.responses import JSONResponse
from pydantic import BaseModel, Field

import kvorum

URL = os.environ.get("KVORUM_URL", "file:./shop-data")
NIGHT = os.environ.get("SHOP_NIGHT", "0 3 * * *")
ORDERS_PER_MINUTE = int(os.environ.get("SHOP_ORDERS_PER_MINUTE", "10"))
STOCK = int(os.environ.get("SHOP_STOCK", "100"))
SESSION_S = 1800


class Login(BaseModel):
    """Whoever names a user is believed: a real shop checks a password here."""

    user: str = Field(min_length=1, max_length=100)


class Order(BaseModel):
    """What a customer wants."""

    item: Literal["tea", "coffee"]
    count: int = Field(1, ge=1, le=100)


async def ship(tr: kvorum.AsyncTransaction, job: kvorum.Job) -> None:
    """These writes commit together with the end of the job, so each order is handled once."""
    key = ("order", *job.value)
    order = await tr.get(key)
    in_stock = await tr.get(("sold", order["item"]), 0) + order["count"] <= STOCK
    if in_stock:
        tr.add(("sold", order["item"]), order["count"])
    tr.set(key, order | {"state": "shipped" if in_stock else "sold out"})


async def close_day(tr: kvorum.AsyncTransaction, job: kvorum.Job) -> None:
    """Report what was sold, and fill the shelves again."""
    due = dt.datetime.fromtimestamp(job.due_at, dt.UTC)
    tr.set(("report", due.isoformat()), dict(await (tr / "sold").items()))
    tr.clear("sold")


@contextlib.asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[dict[str, Any]]:
    """Every replica serves, works and keeps the schedule."""
    async with kvorum.connect_async(URL) as db, asyncio.TaskGroup() as tasks:
        orders, nights = kvorum.AsyncQueue(db, "orders"), kvorum.AsyncQueue(db, "nights")
        schedule = kvorum.AsyncSchedule(nights, "close the day", NIGHT)
        workers = [tasks.create_task(each) for each in (orders.work(ship), nights.work(close_day), schedule.run())]
        limiter = kvorum.AsyncRateLimiter(db, "orders", ORDERS_PER_MINUTE, per=60)
        yield {"db": db, "orders": orders, "limiter": limiter, "workers": workers}
        for each in (orders, nights, schedule):
            each.stop()


app = FastAPI(title="shop", lifespan=lifespan)


@app.exception_handler(kvorum.UnavailableError)
@app.exception_handler(kvorum.OutcomeUnknownError)
async def try_again(_: Request, problem: Exception) -> JSONResponse:
    """Every request of this shop may be repeated."""
    return JSONResponse({"detail": str(problem)}, 503, {"Retry-After": "1"})


@app.exception_handler(RequestValidationError)
async def refuse(_: Request, problem: RequestValidationError) -> JSONResponse:
    """FastAPI's own answer repeats the input, and fails on what JSON cannot hold, such as a lone surrogate or NaN."""
    return JSONResponse(
        {"detail": [{name: each[name] for name in ("type", "loc", "msg")} for each in problem.errors()]}, 422
    )


@app.post("/login", status_code=204)
async def log_in(login: Login, request: Request, response: Response) -> None:
    """Begin a session, which ends by itself."""
    session = secrets.token_urlsafe()
    await request.state.db.set(("session", session), login.user, ttl=SESSION_S)
    response.set_cookie("session", session, max_age=SESSION_S, httponly=True)


async def logged_in(request: Request, session: Annotated[str, Cookie(max_length=100)] = "") -> str:
    """The user of the request's session."""
    if (user := await request.state.db.get(("session", session))) is None:
        raise HTTPException(401, "log in first")
    return str(user)


User = Annotated[str, Depends(logged_in)]
OrderId = Annotated[str, Path(max_length=100)]


@app.put("/orders/{order_id}", status_code=202)
async def place_order(order_id: OrderId, order: Order, user: User, request: Request) -> None:
    """Accept an order. The customer chooses its id, so a request that is repeated orders nothing more."""
    if not (hit := await request.state.limiter.hit(user)):
        raise HTTPException(429, "too many orders", {"Retry-After": str(math.ceil(hit.retry_after))})

    async def accept(tr: kvorum.AsyncTransaction) -> None:
        if await tr.set_if_absent(("order", user, order_id), order.model_dump() | {"state": "accepted"}):
            await request.state.orders.put([user, order_id], tr=tr)

    await request.state.db.run(accept)


@app.get("/orders")
async def list_orders(user: User, request: Request) -> dict[str, Any]:
    """The user's orders, with their states."""
    return {order_id: order async for order_id, order in (request.state.db / ("order", user)).items()}


@app.get("/sales")
async def sales(request: Request) -> dict[str, Any]:
    """What was sold today, and the latest reports."""

    async def read(tr: kvorum.AsyncTransaction) -> dict[str, Any]:
        reports = await (tr / "report").items(limit=30, reverse=True)
        return {"today": dict(await (tr / "sold").items()), "reports": dict(reports)}

    return dict(await request.state.db.run(read))


@app.get("/healthz", status_code=204)
async def is_alive(request: Request) -> None:
    """Fails if a worker has ended; they outlast any outage of kvorum."""
    if any(worker.done() for worker in request.state.workers):
        raise HTTPException(500, "a worker has ended")
