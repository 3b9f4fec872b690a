"""Rights on real nodes: every method, as everybody, on every port; and how soon a right ends that is taken away."""

from __future__ import annotations

import asyncio
import contextlib
import json
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from typing import TYPE_CHECKING, Any

import pytest
from thriftpy2.rpc import client_context
from thriftpy2.thrift import TException

import kvorum
import kvorum_idl
from kvorum_client.subspace import Subspace
from kvorum_idl import ConflictRange, Operation, WatchRange
from tests.support.harness import Cluster
from tests.support.harness import kvorum as command
from tests.support.waiting import until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.harness import Node

SERVICE = kvorum_idl.load().TransactionalKV
APP = Subspace(("app",))
KEY = APP.pack("k")
BEGIN, END = APP.range()
DENIED = {"UNAUTHENTICATED", "PERMISSION_DENIED"}

EVERYBODY = {"anonymous", "reader", "writer", "other", "admin"}
CLIENTS = EVERYBODY - {"anonymous"}
READERS = {"reader", "admin"}
WRITERS = {"writer", "admin"}
ADMINISTRATORS = {"admin"}


def commit(*operations: Operation, **fields: Any) -> tuple[str, dict[str, Any]]:
    return "atomicCommit", {"read_version": 0, "operations": list(operations), "read_conflict_keys": [], **fields}


REQUESTS: list[tuple[str, dict[str, Any], set[str]]] = [
    ("get", {"key": KEY}, READERS),
    ("getRange", {"begin_key": BEGIN, "end_key": END}, READERS),
    ("getRange", {"begin_key": BEGIN, "end_key": BEGIN, "end_offset": 1}, READERS),
    ("getRange", {}, ADMINISTRATORS),
    ("getRange", {"begin_key": BEGIN, "end_key": END + b"\x00"}, ADMINISTRATORS),
    ("getReadVersion", {}, CLIENTS),
    ("setReadVersion", {"version": 0}, CLIENTS),
    ("getCommittedVersion", {}, CLIENTS),
    ("snapshotGet", {"key": KEY, "read_version": 0}, READERS),
    ("getMany", {"keys": [KEY]}, READERS),
    ("getMany", {"keys": [KEY, b"elsewhere"]}, ADMINISTRATORS),
    ("getKeys", {"begin_key": BEGIN, "end_key": END}, READERS),
    ("getKeys", {"begin_key": BEGIN, "count_only": True}, ADMINISTRATORS),
    ("snapshotRead", {"key": KEY, "read_version": 0}, READERS),
    ("snapshotGetRange", {"begin_key": BEGIN, "end_key": END, "read_version": 0}, READERS),
    ("watch", {"ranges": [WatchRange(BEGIN, END)], "from_version": 0, "timeout_ms": 0}, READERS),
    ("watch", {"ranges": [WatchRange(BEGIN, END), WatchRange()], "from_version": 0, "timeout_ms": 0}, ADMINISTRATORS),
    ("setKey", {"key": KEY, "value": b"v"}, WRITERS),
    ("setKey", {"key": Subspace(("app2",)).pack("k"), "value": b"v"}, {"other", "admin"}),
    ("setKey", {"key": KEY, "value": b"v", "column_family": "default"}, WRITERS),
    ("deleteKey", {"key": KEY}, WRITERS),
    ("setVersionstampedKey", {"key_prefix": KEY + bytes(10), "value": b"v"}, WRITERS),
    ("setVersionstampedKey", {"key_prefix": KEY[:3] + bytes(10), "value": b"v"}, ADMINISTRATORS),
    ("setVersionstampedValue", {"key": KEY, "value_prefix": bytes(10)}, WRITERS),
    (*commit(), CLIENTS - {"reader"}),
    (*commit(Operation("CLEAR_RANGE", b"z", b"a")), CLIENTS - {"reader"}),
    (*commit(Operation("set", KEY, b"v")), WRITERS),
    (*commit(Operation("ADD", KEY, b"1")), WRITERS),
    (*commit(Operation("COMPARE_AND_CLEAR", KEY, b"1")), ADMINISTRATORS),
    (*commit(Operation("CLEAR_RANGE", BEGIN, END)), WRITERS),
    (*commit(Operation("CLEAR_RANGE", BEGIN, b"")), ADMINISTRATORS),
    (*commit(Operation("set", KEY, b"v"), Operation("set", b"elsewhere", b"v")), ADMINISTRATORS),
    (*commit(read_conflict_keys=[KEY]), ADMINISTRATORS),
    (*commit(read_conflict_ranges=[ConflictRange(BEGIN, END)]), ADMINISTRATORS),
    (*commit(read_conflict_keys=[Subspace(("app2",)).pack("k")]), {"other", "admin"}),
    (*commit(Operation("set", KEY, b"v"), read_conflict_keys=[KEY]), ADMINISTRATORS),
    ("grantLease", {"ttl_ms": 1000}, {"writer", "other", "admin"}),
    ("renewLease", {"lease_id": 1}, {"writer", "other", "admin"}),
    ("revokeLease", {"lease_id": 1}, {"writer", "other", "admin"}),
    ("fence", {"identities": bytes(24)}, {"writer", "other", "admin"}),
    ("cacheGet", {"cache": KEY, "keys": [b"k"]}, READERS),
    ("cacheKeys", {"cache": KEY}, READERS),
    ("cacheWrite", {"cache": KEY, "type": "SET", "keys": [b"k"], "values": [b"v"]}, WRITERS),
    ("cacheWrite", {"cache": KEY, "type": "INCREMENT", "keys": [b"n"]}, ADMINISTRATORS),
    ("cacheWrite", {"cache": APP.prefix, "type": "CLEAR", "keys": []}, WRITERS),
    ("cacheWrite", {"cache": b"", "type": "CLEAR", "keys": []}, ADMINISTRATORS),
    ("listLeases", {}, ADMINISTRATORS),
    ("addReadConflict", {"key": KEY}, EVERYBODY),
    ("addReadConflictRange", {"start_key": BEGIN, "end_key": END}, EVERYBODY),
    ("setFaultInjection", {"fault_type": "timeout", "probability": 0.0}, ADMINISTRATORS),
    ("getLoad", {"look_id": 1, "is_last": True}, ADMINISTRATORS),
    ("getDatabaseStats", {}, CLIENTS),
    ("getClusterHealth", {}, EVERYBODY),
    ("getNodeInfo", {}, EVERYBODY),
    ("getStatus", {}, EVERYBODY),
    ("witness", {}, EVERYBODY),
    ("ping", {}, EVERYBODY),
    ("authenticate", {"token": "kvorum_wrong"}, set()),
]
"""Method, fields, and who may ask for it."""

PAGES: list[tuple[str, str, set[str]]] = [
    ("GET", "/livez", EVERYBODY),
    ("GET", "/readyz", EVERYBODY),
    ("GET", "/metrics", EVERYBODY),
    ("GET", "/status", EVERYBODY),
    ("GET", "/", EVERYBODY),
    ("GET", "/state-hash", EVERYBODY),
    ("GET", "/admin/members", EVERYBODY),
    ("GET", "/admin/accounts", ADMINISTRATORS),
    ("GET", "/snapshot", ADMINISTRATORS),
    ("POST", "/admin/log/compact", ADMINISTRATORS),
    ("POST", "/admin/reclaim", ADMINISTRATORS),
    ("POST", "/admin/members/remove", ADMINISTRATORS),
    ("POST", "/admin/leader/move", ADMINISTRATORS),
    ("POST", "/admin/grants/add", ADMINISTRATORS),
]


class Closed:
    """A cluster of three that enforces rights, and the tokens of its users."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.tokens: dict[str, str] = {}
        for name, rights in (("reader", ("read",)), ("writer", ("write",)), ("other", ("read", "write"))):
            self.tokens[name] = self.run("user", "add", name)
            for right in rights:
                self.run("grant", name, right, "app2" if name == "other" else "app")
        self.tokens["admin"] = self.run("access", "close")

    def run(self, *arguments: str) -> str:
        """A command on the machine of the nodes; what it prints."""
        endpoints = ",".join(node.endpoint for node in self.cluster.nodes)
        done = command(*arguments, "--endpoints", endpoints)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def client(self, node: Node) -> Any:
        """A connection of nobody yet."""
        return client_context(SERVICE, "127.0.0.1", node.port, socket_timeout=25_000)

    def authenticate(self, client: Any, user: str) -> None:
        """Say who it is."""
        if user != "anonymous":
            reply = call(client, "authenticate", {"token": self.tokens[user]})
            assert (reply.success, reply.user) == (True, user), reply


def call(client: Any, method: str, fields: dict[str, Any]) -> Any:
    """One call with a request made of these fields."""
    request = getattr(SERVICE, f"{method}_args").thrift_spec[1][2]
    return getattr(client, method)(request(**fields))


@pytest.fixture(scope="module")
def closed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Closed]:
    """Shared by the table: no cell of it changes rights."""
    folder = tmp_path_factory.mktemp("closed")
    patient = "[reads]\nmax_staleness_ms = 60000"  # else a stall of the machine ends all rights for a moment
    cluster = Cluster(folder, 3, f'[faults]\nenabled = true\n[http]\nadmin = "anyone"\n{patient}')
    try:
        asyncio.run(cluster.serve())
        yield Closed(cluster)
    finally:
        cluster.end()


@pytest.mark.essential
def test_every_method_has_a_row() -> None:
    """Whoever adds a method says here who may call it."""
    assert {method for method, _, _ in REQUESTS} == set(SERVICE.thrift_services)


@pytest.mark.essential
@pytest.mark.parametrize("user", sorted(EVERYBODY))
@pytest.mark.parametrize("number", [0, 1, 2])
def test_methods(closed: Closed, user: str, number: int) -> None:
    """Each node enforces the same, whether it leads or not."""
    wrong = []
    with closed.client(closed.cluster.nodes[number]) as client:
        closed.authenticate(client, user)
        for method, fields, allowed in REQUESTS:
            reply = call(client, method, fields)
            if (reply.error_code not in DENIED) != (user in allowed):
                wrong.append((method, fields, reply))
    assert not wrong


@pytest.mark.parametrize("user", sorted(EVERYBODY))
@pytest.mark.parametrize(("method", "path", "allowed"), PAGES)
def test_pages(closed: Closed, method: str, path: str, allowed: set[str], user: str) -> None:
    """Asked from another address than the machine's own: only a token helps, although `admin` is "anyone"."""
    connection = HTTPConnection("127.0.0.1", closed.cluster.nodes[0].port - 1000, 20, source_address=("127.0.0.2", 0))
    headers = {"Content-Type": "application/json"}
    if user != "anonymous":
        headers["Authorization"] = f"Bearer {closed.tokens[user]}"
    # An argument that does not exist: whoever passes the door is told about it, and nothing is changed.
    body = json.dumps({"nonsense": "x"}) if method == "POST" and path != "/admin/log/compact" else None
    connection.request(method, path, body, headers)
    response = connection.getresponse()
    text = response.read()
    connection.close()
    assert (response.status not in (401, 403)) == (user in allowed), text[:300]


def test_python_client_lives_in_its_part(closed: Closed, tmp_path: Path) -> None:
    """Data, transactions, changes, locks and keys that end, with no more than read and write on one subspace."""
    file = tmp_path / "token"
    file.write_text(closed.run("user", "add", "shop"))
    for right in ("read", "write"):
        closed.run("grant", "shop", right, "shop")
    hosts = ",".join(node.endpoint for node in closed.cluster.nodes)
    with kvorum.connect(f"kvorum://{hosts}/shop?token_file={file}") as db:
        db.set("tea", 3, ttl=60)
        db.add("visits")
        with db.lock("stock"):
            assert (db.get("tea"), db.get("visits"), list(db.items())) == (3, 1, [("tea", 3), ("visits", 1)])
        db.clear()
        assert list(db.items()) == []
    with (
        kvorum.connect(f"kvorum://{hosts}/shop2?token_file={file}") as db,
        pytest.raises(kvorum.PermissionDeniedError, match="kvorum grant shop write"),
    ):
        db.set("tea", 3)


def test_revocation_ends_one_watch_of_a_connection(closed: Closed, tmp_path: Path) -> None:
    """The program's other watch goes on."""
    file = tmp_path / "token"
    file.write_text(closed.run("user", "add", "web"))
    for right, space in (("read", "kept"), ("write", "kept"), ("read", "taken"), ("write", "taken")):
        closed.run("grant", "web", right, space)
    with kvorum.connect(f"kvorum://{closed.cluster.nodes[0].endpoint}?token_file={file}") as db:
        kept, taken = db.watch(("kept", "k")), db.watch(("taken", "k"))
        for changes in (kept, taken):
            with pytest.raises(TimeoutError):
                changes.next(0.1)
        closed.run("revoke", "web", "read", "taken")
        db.set(("taken", "k"), "secret")
        with pytest.raises(kvorum.PermissionDeniedError):
            taken.next(60)
        db.set(("kept", "k"), "news")
        assert kept.next(60).value == "news"


def test_a_right_ends_on_every_node(closed: Closed) -> None:
    """For connections that are open and for watches that wait; so does the token of a user."""
    closed.tokens["ana"] = closed.run("user", "add", "ana")
    closed.run("grant", "ana", "read", "app")
    watch = {"ranges": [WatchRange(BEGIN, END)], "timeout_ms": 20_000}
    nodes = closed.cluster.nodes

    def wait(node: Node) -> tuple[Any, float, Any]:
        with closed.client(node) as client:
            closed.authenticate(client, "ana")
            version = call(client, "getReadVersion", {}).read_version
            reply = call(client, "watch", {**watch, "from_version": version})
            return reply, time.monotonic(), call(client, "get", {"key": KEY})

    with ThreadPoolExecutor(len(nodes)) as pool:
        waiting = [pool.submit(wait, node) for node in nodes]
        until(lambda: all(node.metrics()["kvorum_watches"] for node in nodes), "every watch waits")
        assert not any(each.done() for each in waiting)
        before = time.monotonic()
        closed.run("revoke", "ana", "read", "app")
        for each in waiting:
            reply, ended, then = each.result()
            assert reply.error_code == "UNAVAILABLE", reply
            assert before < ended
            assert then.error_code == "PERMISSION_DENIED"
            assert "kvorum grant ana read" in then.error
    with closed.client(nodes[0]) as client:
        closed.authenticate(client, "ana")
        closed.run("user", "remove", "ana")
        until(lambda: call(client, "get", {"key": KEY}).error_code == "UNAUTHENTICATED", "the token is refused")


def test_node_that_hears_no_leader_trusts_no_right(make_cluster) -> None:
    """What was taken away meanwhile it cannot know, and reads of the past need no leader."""
    cluster = make_cluster(3, "[reads]\nmax_staleness_ms = 1000", patient=False)
    asyncio.run(cluster.serve())
    closed, (cut_off, *others) = Closed(cluster), cluster.nodes
    with closed.client(cut_off) as client:
        until(lambda: call(client, "authenticate", {"token": closed.tokens["reader"]}).user == "reader", "a login")
        until(lambda: call(client, "setKey", {"key": KEY, "value": b""}).error_code in DENIED, "it enforces rights")
        past = {"key": KEY, "read_version": until(lambda: call(client, "getReadVersion", {}).read_version, "a version")}
        until(lambda: call(client, "snapshotGet", past).error_code is None, "it reads")
        for node in others:
            node.pause()
        try:
            assert until(lambda: call(client, "snapshotGet", past).error_code, "a refusal") == "UNAVAILABLE"
        finally:
            for node in others:
                node.resume()
        until(lambda: call(client, "snapshotGet", past).error_code is None, "its rights come back")


def test_node_that_starts_allows_nothing_before_it_knows(closed: Closed) -> None:
    """Its own log may say that the cluster is closed, but not yet its state."""
    node = closed.cluster.nodes[2]
    node.kill()
    node.start()
    codes: set[str | None] = set()
    end = time.monotonic() + 60
    while not codes & DENIED:
        assert time.monotonic() < end, codes
        with contextlib.suppress(TException, OSError), closed.client(node) as client:
            while not codes & DENIED:
                codes.add(call(client, "deleteKey", {"key": KEY, "deadline_ms": 900}).error_code)
    assert None not in codes


def test_secrets_are_in_no_log(closed: Closed) -> None:
    """Whether a token still belongs to somebody or not."""
    for node in closed.cluster.nodes:
        for token in (*closed.tokens.values(), "kvorum_belongs_to_nobody"):
            with closed.client(node) as client:
                call(client, "authenticate", {"token": token})
                call(client, "deleteKey", {"key": b"nobody's"})
        end = time.monotonic() + 60
        while "refused" not in node.text:
            assert time.monotonic() < end, "the refusals are not logged"
            time.sleep(0.1)
    assert "administration" in "".join(node.text for node in closed.cluster.nodes)
    for node in closed.cluster.nodes:
        assert "belongs_to_nobody" not in node.text
        assert not any(token in node.text for token in closed.tokens.values())
