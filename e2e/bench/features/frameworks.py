"""The rows of `features` for workflows and for LangGraph."""

import sys
from functools import partial
from types import ModuleType
from typing import Final

from langgraph.checkpoint.base import BaseCheckpointSaver
from langgraph.checkpoint.sqlite import SqliteSaver
from langgraph.graph import START, MessagesState, StateGraph

from bench.features.rig import WAIT_S, Rig, Side, cost
from bench.tasks.speed import load
from kvorum.testing import Process
from kvorum_client.backends.langgraph import KvorumSaver

JOBS: Final = 20
CONCURRENCY: Final = 2
MESSAGES: Final = 200
MESSAGE: Final = " ".join(map(str, range(1000, 1100)))
TURNS: Final = 10


def chain(rig: Rig) -> tuple[Side, Side]:
    """Each job adds one to the result of the job before it. The worker counts as a server."""
    jobs = rig.sized(JOBS)

    def side(app: ModuleType, url: str, servers: list[Process]) -> Side:
        worker = Process([sys.executable], app.command(CONCURRENCY), rig.new_folder() / "worker.out")
        worker.environment["BENCH_URL"] = url
        worker.start()
        rig.row.callback(worker.stop)
        app.call(WAIT_S)
        return lambda: cost(partial(app.chain, jobs, WAIT_S), lambda last: last == jobs, [worker, *servers]) / jobs

    return (
        side(*load("kvorum", rig.kvorum.url), [*rig.kvorum.nodes]),
        side(*load("Celery", f"redis://{rig.redis.leader}/1"), [*rig.redis.nodes]),
    )


def langgraph(rig: Rig) -> tuple[Side, Side]:
    """A graph of one node answers a message, in a thread that has many."""
    messages = rig.sized(MESSAGES)
    builder = StateGraph(MessagesState).add_node("answer", lambda _: {"messages": [("ai", MESSAGE)]})
    builder.add_edge(START, "answer")

    def side(saver: BaseCheckpointSaver, servers: list[Process]) -> float:
        graph, thread = builder.compile(checkpointer=saver), {"configurable": {"thread_id": rig.new_name()}}

        def say(times: int) -> int:
            return len(graph.invoke({"messages": [("user", MESSAGE)] * times}, thread)["messages"])

        say(messages - 1)
        lengths = [messages + 2 * turn for turn in range(1, TURNS + 1)]
        return cost(lambda: [say(1) for _ in range(TURNS)], lambda found: found == lengths, servers) / TURNS

    sqlite = rig.row.enter_context(SqliteSaver.from_conn_string(str(rig.new_folder() / "threads.sqlite")))
    return partial(side, KvorumSaver(rig.db), [*rig.kvorum.nodes]), partial(side, sqlite, [])
