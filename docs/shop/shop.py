"""
A small shop whose replicas share everything through kvorum: sessions, a rate limit, orders and a nightly job.

    uvicorn --app-dir docs/shop shop:app
    PYTHONPATH=docs/shop kvorum worker shop:tasks
"""

import datetime as dt
import math
import os
import secrets
from typing import Annotated, Any, Literal

from fastapi import Cookie, Depends, FastAPI, HTTPException, Path, Request, Response
from fastapi.exceptions import RequestValidationError
from fastapi.responses import JSONResponse
from pydantic import BaseModel, Field

import kvorum

NIGHT = os.environ.get("SHOP_NIGHT", "0 3 * * *")
ORDERS_PER_MINUTE = int(os.environ.get("SHOP_ORDERS_PER_MINUTE", "10"))
STOCK = int(os.environ.get("SHOP_STOCK", "100"))
SESSION_S = 1800

tasks = kvorum.Tasks(os.environ.get("KVORUM_URL", "file:./shop-data"))
app = FastAPI(title="shop")


class Login(BaseModel):
    """Whoever names a user is believed: a real shop checks a password here."""

    user: str = Field(min_length=1, max_length=100)


class Order(BaseModel):
    """What a customer wants."""

    item: Literal["tea", "coffee"]
    count: int = Field(1, ge=1, le=100)


@tasks.task(queue="orders")
def ship(tr: kvorum.Transaction, user: str, order_id: str) -> None:
    """These writes commit together with the end of the job, so each order is handled once."""
    order = tr.get(("order", user, order_id))
    in_stock = tr.get(("sold", order["item"]), 0) + order["count"] <= STOCK
    if in_stock:
        tr.add(("sold", order["item"]), order["count"])
    tr.set(("order", user, order_id), order | {"state": "shipped" if in_stock else "sold out"})


@tasks.task
def close_day(tr: kvorum.Transaction) -> None:
    """Report what was sold, and fill the shelves again."""
    tr.set(("report", dt.datetime.now(dt.UTC).isoformat()), dict((tr / "sold").items()))
    tr.clear("sold")


tasks.schedule("close the day", close_day, cron=NIGHT)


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
def log_in(login: Login, response: Response) -> None:
    """Begin a session, which ends by itself."""
    session = secrets.token_urlsafe()
    tasks.db.set(("session", session), login.user, ttl=SESSION_S)
    response.set_cookie("session", session, max_age=SESSION_S, httponly=True)


def logged_in(session: Annotated[str, Cookie(max_length=100)] = "") -> str:
    """The user of the request's session."""
    if (user := tasks.db.get(("session", session))) is None:
        raise HTTPException(401, "log in first")
    return str(user)


User = Annotated[str, Depends(logged_in)]
OrderId = Annotated[str, Path(max_length=100)]


@app.put("/orders/{order_id}", status_code=202)
def place_order(order_id: OrderId, order: Order, user: User) -> None:
    """Accept an order. The customer chooses its id, so a request that is repeated orders nothing more."""
    if not (hit := kvorum.RateLimiter(tasks.db, "orders", ORDERS_PER_MINUTE, per=60).hit(user)):
        raise HTTPException(429, "too many orders", {"Retry-After": str(math.ceil(hit.retry_after))})

    def accept(tr: kvorum.Transaction) -> None:
        if tr.set_if_absent(("order", user, order_id), order.model_dump() | {"state": "accepted"}):
            ship.using(tr=tr).enqueue(user, order_id)

    tasks.db.run(accept)


@app.get("/orders")
def list_orders(user: User) -> dict[str, Any]:
    """The user's orders, with their states."""
    return {str(order_id): order for order_id, order in (tasks.db / ("order", user)).items()}


@app.get("/sales")
def sales() -> dict[str, Any]:
    """What was sold today, and the latest reports."""

    def read(tr: kvorum.Transaction) -> dict[str, Any]:
        reports = (tr / "report").items(limit=30, reverse=True)
        return {"today": dict((tr / "sold").items()), "reports": dict(reports)}

    return tasks.db.run(read)


@app.get("/healthz", status_code=204)
async def is_alive() -> None:
    """Passes in an outage of kvorum too: a restart would not end that."""
