"""A lookup that hangs holds up neither other lookups nor the end of its process."""

import asyncio
import socket
import threading
from types import SimpleNamespace

import pytest
import uvloop

from kvorum.cli.hash_request import HashRequest
from kvorum.cli.nodes import Node
from kvorum.cli.status_pages import read_pages
from kvorum.cli.verify import compare
from kvorum.kubernetes.api import KubernetesApi
from kvorum.kubernetes.keys import Keys
from kvorum.peers.dialling import dial
from kvorum.security.service_accounts import ServiceAccounts
from kvorum_client import UnavailableError
from tests.support.waiting import eventually
from tests.unit.kubernetes.fake_api import NAMESPACE, STATEFULSET, FakeApi

CALLS = 33
"""More than the threads of any event loop's pool."""
HOST = "localhost"
NODE = Node(f"{HOST}:1", 0, (f"{HOST}:1",), UnavailableError("not asked"))


@pytest.fixture
def resolver(monkeypatch):
    """Every lookup hangs until `released` is set, and then fails. `threads` are those that have asked."""
    state = SimpleNamespace(threads=[], released=threading.Event())

    def look_up(*_, **__):
        state.threads.append(threading.current_thread())
        state.released.wait()
        raise socket.gaierror(socket.EAI_AGAIN, "no answer")

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    return state


def while_hanging(resolver, call, count):
    """Give calls up once all of them are in their lookups. Returns what reached the loop's exception handler."""
    heard = []

    async def main():
        asyncio.get_running_loop().set_exception_handler(lambda _, context: heard.append(context))
        calls = [asyncio.create_task(call()) for _ in range(count)]
        try:
            await eventually(lambda: len(resolver.threads) == count)
            for each in calls:
                each.cancel()
            await asyncio.wait(calls)
        finally:
            resolver.released.set()
        await eventually(lambda: not any(thread.is_alive() for thread in resolver.threads))

    uvloop.run(main())
    return heard


@pytest.mark.parametrize(
    "call",
    [
        lambda: dial(asyncio.get_running_loop(), asyncio.Protocol, HOST, 1),
        lambda: read_pages([NODE]),
        lambda: compare([NODE]),
        lambda: HashRequest(NODE, 1).run(asyncio.Event()),
    ],
    ids=["peer", "status", "verify", "hash"],
)
def test_each_lookup_of_a_node_has_a_thread_that_no_exit_waits_for(resolver, call):
    """Its late failure is nobody's error: at the loop's exception handler, it would end a node."""
    assert while_hanging(resolver, call, CALLS) == []
    assert all(thread.daemon for thread in resolver.threads)


def test_no_exit_waits_for_the_lookup_of_a_source_of_keys(resolver, tmp_path, monkeypatch):
    """The source is a URL."""
    monkeypatch.setenv("no_proxy", "*")

    async def follow():
        keys = Keys(None, ServiceAccounts("kvorum", tmp_path / "keys.json", sources=[f"https://{HOST}:1/keys"]))
        try:
            await asyncio.Event().wait()
        finally:
            await keys.stop()

    assert while_hanging(resolver, follow, 1) == []
    assert all(thread.daemon for thread in resolver.threads)


@pytest.mark.slow
def test_no_exit_waits_for_the_lookup_of_the_api_server(resolver, tmp_path):
    """Some clusters give their pods a name for it."""
    server = FakeApi()
    api = KubernetesApi(NAMESPACE, STATEFULSET, kubeconfig=server.write_kubeconfig(tmp_path / "kubeconfig"))
    try:
        assert while_hanging(resolver, api.read_statefulset, 1) == []
    finally:
        server.stop()
    assert all(thread.daemon for thread in resolver.threads)
