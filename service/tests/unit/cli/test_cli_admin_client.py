"""Operators' commands ask the first node that can answer, and pass its words on."""

from __future__ import annotations

import json
import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING, Any

import pytest
from typer.testing import CliRunner

from kvorum.admin.client import AdminClient, AdminError
from kvorum.cli.commands import app
from kvorum.cli.http_ports import http_endpoints
from kvorum.cli.nodes import Node as Asked
from kvorum.cli.one_cluster import different_clusters
from kvorum.cli.output import show_behind
from kvorum.cli.status_pages import read_pages
from kvorum.status import sickness
from kvorum.status.survey import Survey
from kvorum_client import UnavailableError

if TYPE_CHECKING:
    from collections.abc import Iterator


class Node:
    """A server that answers every request as told and keeps what it was asked."""

    def __init__(self) -> None:
        self.asked: list[tuple[str, str, Any]] = []
        self.status = 200
        self.body = b'{"text": "done"}'
        node = self

        class Handler(BaseHTTPRequestHandler):
            def _answer(self) -> None:
                size = int(self.headers.get("Content-Length") or 0)
                node.asked.append((self.command, self.path, json.loads(self.rfile.read(size) or b"null")))
                self.send_response(node.status)
                self.send_header("Content-Length", str(len(node.body)))
                self.end_headers()
                self.wfile.write(node.body)

            do_GET = do_POST = _answer  # noqa: N815 - names of the base class

            def log_message(self, *_: object) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.endpoint = f"127.0.0.1:{self.server.server_port}"
        self.thread = threading.Thread(target=self.server.serve_forever, args=[0.01], daemon=True)
        self.thread.start()

    def stop(self) -> None:
        self.server.shutdown()
        self.server.server_close()
        self.thread.join()


@pytest.fixture
def node() -> Iterator[Node]:
    made = Node()
    yield made
    made.stop()


@pytest.fixture
def nobody() -> Iterator[str]:
    """An endpoint where nobody listens."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{held.getsockname()[1]}"


def test_admin_client_names_a_port_that_speaks_no_http(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """An HTTP port in --endpoints leads to the peer port, whose greeting tells a user nothing."""
    monkeypatch.setattr(node.server.RequestHandlerClass, "protocol_version", "kvpeer")
    with pytest.raises(AdminError, match="is no HTTP port: --endpoints takes client ports"):
        AdminClient([node.endpoint], 30).open("GET", "/log")


def test_admin_client_skips_nodes_that_are_down(node: Node, nobody: str) -> None:
    """A refused connection certainly changed nothing, so the next node is asked."""
    client = AdminClient([nobody, node.endpoint], 5)

    assert client.post("/admin/leader/move", {"node_id": 1}) == {"text": "done"}
    assert client.get("/admin/members") == {"text": "done"}
    assert [("POST", "/admin/leader/move", {"node_id": 1}), ("GET", "/admin/members", None)] == node.asked


def test_admin_client_without_any_node_names_each_and_the_way_out(nobody: str) -> None:
    """The error tells which endpoints were tried and which option to give."""
    with pytest.raises(AdminError, match=rf"{nobody}.*--http-endpoints; .*--http-port"):
        AdminClient([nobody], 5).get("/admin/members")


def test_admin_client_passes_a_refusal_on_and_asks_nobody_else(node: Node) -> None:
    """The node's words and code are what the operator sees; a change is sent once."""
    node.status, node.body = 409, b'{"code": "CONFLICT", "error": "node 7 is no member"}'
    with pytest.raises(AdminError, match="node 7 is no member") as caught:
        AdminClient([node.endpoint, node.endpoint], 5).post("/admin/members/remove", {"node_id": 7})
    assert caught.value.code == "CONFLICT"
    assert len(node.asked) == 1


def test_admin_client_asks_the_next_node_when_one_refuses_a_question(node: Node) -> None:
    """A node that is cut off does not stand in the way of one that is not; the last refusal is told if all refuse."""
    other = Node()
    node.status, node.body = 503, b'{"code": "UNAVAILABLE", "error": "no majority"}'
    client = AdminClient([node.endpoint, other.endpoint], 5)

    assert client.get("/snapshot") == {"text": "done"}
    assert client.answered_by == other.endpoint
    other.status, other.body = 403, b'{"code": "PERMISSION_DENIED", "error": "switched off"}'
    with pytest.raises(AdminError, match="switched off"):
        client.get("/snapshot")
    other.stop()


def test_admin_client_takes_a_change_on_from_a_node_that_did_nothing(node: Node) -> None:
    """A node that was removed does not stand in the way of the cluster; if all refuse, the last words are told."""
    other = Node()
    node.status, node.body = 503, b'{"code": "UNAVAILABLE", "error": "this node was removed"}'
    client = AdminClient([node.endpoint, other.endpoint], 5)

    assert client.post("/admin/members/remove", {"node_id": 7}) == {"text": "done"}
    assert node.asked == other.asked
    node.status, node.body = 403, b'{"code": "PERMISSION_DENIED", "error": "served to its own machine only"}'
    assert client.post("/admin/members/remove", {"node_id": 7}) == {"text": "done"}
    other.status, other.body = 503, b'{"code": "UNAVAILABLE", "error": "belongs to no cluster yet"}'
    with pytest.raises(AdminError, match="belongs to no cluster yet"):
        client.post("/admin/members/remove", {"node_id": 7})
    other.stop()


@pytest.mark.parametrize(
    ("status", "body"),
    [(504, b'{"code": "TIMEOUT", "error": "it may still take effect"}'), (502, b"<html>")],
)
def test_admin_client_repeats_no_change_that_may_have_happened(node: Node, status: int, body: bytes) -> None:
    """Only the operator can tell whether to ask again."""
    node.status, node.body = status, body
    with pytest.raises(AdminError):
        AdminClient([node.endpoint, node.endpoint], 5).post("/admin/leader/move", {})
    assert len(node.asked) == 1


@pytest.mark.parametrize(
    ("status", "body", "said"),
    [(404, b"404: Not Found", "older release"), (500, b"<html>", "answered 500"), (200, b"[]", "no JSON object")],
)
def test_admin_client_strange_answers_become_one_line(node: Node, status: int, body: bytes, said: str) -> None:
    """Whatever listens there, the operator gets a sentence."""
    node.status, node.body = status, body
    with pytest.raises(AdminError, match=said):
        AdminClient([node.endpoint], 5).get("/admin/members")


def test_admin_client_finds_http_ports_beside_client_ports() -> None:
    """By default an HTTP port is the client port less 1000; given ones win."""
    assert http_endpoints("a:9090, b:9091", None) == ["a:8090", "b:8091"]
    assert http_endpoints("a:9090", "c:80") == ["c:80"]
    with pytest.raises(SystemExit):
        http_endpoints("a:1000", None)


@pytest.mark.parametrize(
    ("voter", "incarnation", "told"),
    [(False, None, True), (False, "00000000000000ab", False), (True, "00000000000000ab", False), (True, None, False)],
)
def test_member_add_says_to_start_empty_only_for_a_seat_that_waits(
    node: Node, nobody: str, incarnation: str | None, *, voter: bool, told: bool
) -> None:
    """Whoever adds a running member by mistake must not be told to empty its data directory."""
    member = {"node_id": 3, "voter": voter, "incarnation": incarnation}
    node.body = json.dumps({"text": "node 3 is a member", "node_id": 3, "members": [member]}).encode()
    result = CliRunner().invoke(app, ["member", "add", "a:9093", "-e", nobody, "--http-endpoints", node.endpoint])
    assert result.exit_code == 0
    assert ("empty data directory" in result.stdout) is told


@pytest.mark.parametrize(
    ("health", "incarnation", "heard", "shown"),
    [
        ("healthy", "07", 0.4, "healthy"),
        ("healthy", "07", 6.0, "silent for 6 s"),
        ("unreachable", "07", 60.0, "unreachable"),
        ("healthy", None, 4.7, "not seen yet"),
        ("unknown", "07", None, "unknown"),
    ],
)
def test_member_list_calls_nobody_healthy_who_says_nothing(
    node: Node, health: str, incarnation: str | None, heard: float, shown: str
) -> None:
    """The health that a silent member last had is no news."""
    member = {"node_id": 1, "client_endpoint": "a:9091", "peer_endpoint": "a:7091", "voter": True, "health": health}
    member |= {"incarnation": incarnation, "last_contact_s": heard}
    node.body = json.dumps({"leader_id": 0, "members": [member]}).encode()
    result = CliRunner().invoke(app, ["member", "list", "--http-endpoints", node.endpoint])
    row = next(line for line in result.stdout.splitlines() if "a:9091" in line)
    assert row.split("│")[6].strip() == shown


async def test_status_pages_say_what_keeps_a_node_out(node: Node, nobody: str) -> None:
    """What the node itself tells is passed on; a node without HTTP has no page, and that is no error."""
    node.body = json.dumps(
        {"node_id": 1, "cluster_id": "", "waits_for": "an answer from node 2", "refused_by": {"1": "it is a stranger"}}
    ).encode()
    answer = UnavailableError("not asked")
    asked = Asked("a:9090", 1, (nobody, node.endpoint), answer), Asked("b:9090", 2, (nobody, node.endpoint), answer)
    pages = await read_pages(asked)

    assert list(pages) == ["a:9090"], "where another node answers there is no page either"
    assert [problem.text for problem in sickness.problems(Survey(pages.values()))] == [
        "node 1 waits for an answer from node 2",
        "node 1 refuses node 1, because it is a stranger",
    ]
    assert different_clusters(pages) is None


def test_behind_of_an_empty_seat_is_a_dash() -> None:
    """A node that holds nothing lacks no readable number of entries."""
    commit = 1_798_502_140_814_240
    assert [show_behind(entries, commit) for entries in (None, commit, 1234, 0)] == ["-", "-", "1,234", "0"]
    assert show_behind(0, 0) == "0"
