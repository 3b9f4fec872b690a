"""A pytest plugin that points Celery's own integration tests at kvorum; `make celery-suite` runs them."""

import contextlib
import functools
import os
import re
import sys
import tempfile
import time
from collections.abc import Iterator
from importlib.metadata import version
from pathlib import Path
from typing import Any

import pytest
import redis
from celery.worker import state

from kvorum.testing import LocalCluster, Process, find_free_ports, wait_for

LINES = re.findall(r"(?m)^(test_\S+) +(?:([\d.]+): )?(.+)", Path(__file__).with_name("left_out.txt").read_text("utf-8"))
LEFT_OUT = {name: reason for name, release, reason in LINES if version("celery").startswith(release)}


def pytest_addoption(parser: pytest.Parser) -> None:
    """For comparison."""
    parser.addoption("--on-redis", action="store_true", help="take Redis as broker and result back end")


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Give each process a subspace and a Redis of its own, before their conftest.py falls back to default ports."""
    if not (shard := os.environ.get("PYTEST_XDIST_WORKER")):
        _start_servers(early_config)
    node, *ports = os.environ["SUITE_SERVERS"].split()
    port = ports[int((shard or "gw0").removeprefix("gw")) % len(ports)]
    url = f"redis://127.0.0.1:{port}/0" if early_config.known_args_namespace.on_redis else f"{node}/{port}"
    os.environ.update(TEST_BROKER=url, TEST_BACKEND=url, CELERY_BROKER_URL=url, C_FORCE_ROOT="1")
    os.environ.update(REDIS_HOST="127.0.0.1", REDIS_PORT=port, WORKER_LOGLEVEL="INFO")
    # Some of their tests know only the default port, and block for longer than a newer redis-py allows.
    redis.StrictRedis = functools.partial(redis.Redis, port=port, socket_timeout=None)


def _start_servers(config: pytest.Config) -> None:
    """The main process does that, because only its clean-up is sure to run."""
    servers = contextlib.ExitStack()
    config.add_cleanup(servers.close)
    directory = Path(servers.enter_context(tempfile.TemporaryDirectory()))
    node = servers.enter_context(LocalCluster(directory, size=1))
    node.start()
    ports = [_start_redis(directory, servers) for _ in range(config.known_args_namespace.numprocesses or 1)]
    node.leader()
    os.environ["SUITE_SERVERS"] = " ".join([node.url, *ports])


def _start_redis(directory: Path, servers: contextlib.ExitStack) -> str:
    """Their tasks keep notes in Redis, whatever the broker is."""
    port = str(*find_free_ports(1))
    server = Process(["redis-server"], ["--bind", "127.0.0.1", "--port", port, "--save", ""], directory / port)
    server.cwd = directory
    server.start()
    servers.callback(server.stop)
    wait_for(lambda: "Ready to accept" in server.text, "Redis", [server])
    return port


@pytest.fixture(autouse=True)
def _worker(celery_session_worker: Any) -> Iterator[None]:
    """Some tests count on an earlier test to have started the worker. Others leave tasks behind for the next test."""
    yield
    with celery_session_worker.app.connection() as connection:
        idle = 0
        while idle < 2:  # a message on its way to the worker is in neither place
            time.sleep(0.1)
            waiting = connection.default_channel.queue_declare("celery").message_count
            idle = 0 if waiting or state.reserved_requests or state.active_requests else idle + 1


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Skip what left_out.txt names: a test, or one of its cases."""
    theirs = sys.modules["t.integration.conftest"]
    if {theirs.TEST_BROKER, theirs.TEST_BACKEND} != {os.environ["CELERY_BROKER_URL"]}:
        pytest.exit("Celery's tests have not taken our URL, and would connect to a default port")
    for item in items:
        item.add_marker(pytest.mark.timeout(300), append=False)  # one test allows itself less than its tasks sleep
        name = item.nodeid.partition("::")[2]
        for each in {name, name.partition("[")[0]} & LEFT_OUT.keys():
            if not config.getoption("on_redis") or "foreign address" in LEFT_OUT[each]:
                item.add_marker(pytest.mark.skip(LEFT_OUT[each]))
