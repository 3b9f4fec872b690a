"""A user's program with all back ends, for releases from 0.3.0 on: python backends.py URL. It needs the frameworks."""

# ruff: noqa: T201

import asyncio
import json
import operator
import sys
import time
from datetime import date
from typing import Annotated, TypedDict

import limits
from django.conf import settings
from langgraph.graph import START, StateGraph
from langgraph.types import interrupt

from kvorum_client.backends.django import KvorumCache, SessionStore
from kvorum_client.backends.key_value import KvorumStore
from kvorum_client.backends.langgraph import KvorumSaver
from kvorum_client.backends.limits import KvorumStorage

DAY_S = 86_400
LARGE = "in chunks " * 110_000
CACHED = {"page": {"day": date(2020, 1, 2)}, "count": 41, "large": LARGE, "long" * 300: None}
LIMIT = limits.parse("5/day")
THREAD = {"configurable": {"thread_id": "ana"}}


class State(TypedDict):
    log: Annotated[list, operator.add]
    file: str


def django_settings(url):
    cache = {"BACKEND": "kvorum_client.backends.django.KvorumCache", "LOCATION": url}
    return {"SECRET_KEY": "of the shop", "CACHES": {"default": cache}}


def graph(url):
    """After `greet`, `note` runs beside `ask`, which waits for an answer: the writes of `note` are pending."""
    builder = StateGraph(State)
    builder.add_node("greet", lambda _: {"log": ["hello"]})
    builder.add_node("note", lambda _: {"log": [b"noted"]})
    builder.add_node("ask", lambda _: {"log": [interrupt("tea?")]})
    builder.add_edge(START, "greet").add_edge("greet", "note").add_edge("greet", "ask")
    return builder.compile(checkpointer=KvorumSaver(url))


def history(url):
    states = graph(url).get_state_history(THREAD)
    return [[each.config, each.metadata, each.created_at, repr(each.values["log"]), [*each.next]] for each in states]


def limiter(url, strategy):
    return limits.strategies.STRATEGIES[strategy](KvorumStorage(f"kvorum+{url}"))


async def store(url):
    await KvorumStore(url).put("ana", {"cart": ["tea"]}, collection="carts")
    await KvorumStore(url).put("large", {"text": LARGE}, collection="files")
    # The library has a clock of its own, which the tests do not set back.
    await KvorumStore(url).put("bo", {"cart": []}, collection="carts", ttl=36_500 * DAY_S)


def main(url):
    settings.configure(**django_settings(url))
    cache = KvorumCache(url, {})
    cache.set_many(CACHED, timeout=None)
    cache.set("brief", "for a day", timeout=DAY_S, version=2)
    session = SessionStore()
    session["user"] = "ana"
    session.save()
    graph(url).invoke({"log": ["hi"], "file": LARGE}, THREAD)
    for strategy in limits.strategies.STRATEGIES:
        assert limiter(url, strategy).hit(LIMIT, strategy, cost=2)
        assert limiter(url, strategy).hit(LIMIT, strategy)
    asyncio.run(store(url))
    print(json.dumps({"time": time.time(), "session": session.session_key, "history": history(url)}))


if __name__ == "__main__":
    main(*sys.argv[1:])
