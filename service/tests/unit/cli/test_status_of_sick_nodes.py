"""What `kvorum status` says of sick nodes, for answers that real nodes give only for a moment."""

import json
from dataclasses import replace

import pytest

from kvorum.cli import nodes, status, status_pages
from kvorum.cli.commands import app
from kvorum_client import Member, NodeStatus, UnavailableError


def answer(node_id, role="follower", term=3, sick=None):
    """Of one of three nodes; `sick` has the sickness and `aside` of members, by their ids."""
    known = [dict(zip(("sickness", "aside"), (sick or {}).get(number, ()), strict=False)) for number in range(3)]
    members = tuple(Member(number, f"kv-{number}:9090", None, True, 50, **known[number]) for number in range(3))
    return NodeStatus("", node_id, role, term, 0, "kv-0:9090", 9, 9, 0, members, "1", 5, **known[node_id])


@pytest.fixture
def run(monkeypatch, capsys):
    """Runs the command against answers by host, of which it is given the first; the exit code and the output."""

    def run(answers, output="text", pages=None):
        async def ask(_target, endpoints, _guard):
            found = {f"{host}:9090": replace(each, endpoint=f"{host}:9090") for host, each in answers.items()}
            return {endpoint: found.get(endpoint, UnavailableError("no answer")) for endpoint in endpoints}

        async def read_pages(_nodes):
            settings = {"cluster_version": 1, "algorithm": "raft", "engine": "rocksdict", "read_consistency": "local"}
            return {
                place: ({} if "state" in page else settings) | {"node_id": int(place[3])} | page
                for place, page in (pages or {}).items()
            }

        async def no_overview(_target, _endpoint):
            return {}

        monkeypatch.setattr(nodes, "ask", ask)
        monkeypatch.setattr(status, "read_pages", read_pages)
        monkeypatch.setattr(status_pages, "_overview", no_overview)
        with pytest.raises(SystemExit) as ended:
            app(["status", "-e", f"{next(iter(answers))}:9090", "-o", output])
        return ended.value.code, capsys.readouterr().out

    return run


def test_sick_node_behind_the_address_of_a_service_goes_by_its_own(run):
    """The cluster serves, so the exit code is 0."""
    sick = {1: ("cpu", True)}
    code, text = run({"service": answer(1, sick=sick), "kv-0": answer(0, "leader", sick=sick), "kv-2": answer(2)})

    assert (code, text.count("is sick")) == (0, 1)
    assert "node 1 at kv-1:9090 is sick (cpu): it gets too little CPU time. It has stepped aside" in text


def test_peers_speak_for_a_node_that_is_out_of_reach(run):
    """As through a port-forward."""
    answers = {"localhost": answer(0, "leader", sick={2: ("network", False)})}
    rows = json.loads(run(answers, "json")[1])["nodes"]

    assert [(row["sickness"], row["aside"]) for row in rows] == [(None, False), (None, False), ("network", False)]
    assert (
        "(network): its network links are slow or cut. It has not stepped aside. Its peers say so." in run(answers)[1]
    )


@pytest.mark.parametrize(("host", "code"), [("localhost", 0), ("kv-1", 4)])
def test_follower_behind_a_port_forward_vouches_for_its_leader(run, host, code):
    """Where the members' own addresses work, the leader must answer itself."""
    assert run({host: answer(1)})[0] == code


def test_node_knows_its_health_better_than_a_peer(run):
    """The peer's knowledge is older."""
    assert "sick" not in run({"kv-0": answer(0, "leader", sick={1: ("disk", True)}), "kv-1": answer(1)})[1]


def test_second_leader_is_explained(run):
    """Also for nodes that report no sickness, as those of 0.5.0."""
    code, text = run({"kv-1": answer(1, "leader", term=2), "kv-0": answer(0, "leader"), "kv-2": answer(2)})

    assert code == 0
    assert "node 1 no longer leads, but has not noticed yet: node 0 has replaced it in term 3" in text


@pytest.mark.parametrize(
    ("sickness", "checks", "code"), [("disk", {}, 0), ("disk", {"log_writable": False}, 4), ("full", {}, 4)]
)
def test_exit_code_says_whether_a_sick_leader_can_write(run, sickness, checks, code):
    """Slow is not down."""
    leader = answer(0, "leader", sick={0: (sickness, False)})

    assert run({"kv-0": leader}, pages={"kv-0:9090": {"checks": checks}})[0] == code


def test_node_whose_client_port_has_closed_is_shown_as_stopping(run):
    """The leader still hears the node, and the node's status page still answers."""
    answers, pages = {"kv-0": answer(0, "leader"), "kv-1": answer(1)}, {"kv-2:9090": {"stopping": True}}
    text = run(answers, pages=pages)[1]

    assert "node 2 at kv-2:9090 is stopping." in text
    assert [word for word in ("in contact", "unreachable") if word in text] == []
    assert json.loads(run(answers, "json", pages)[1])["nodes"][2]["stopping"] is True


def test_node_that_a_full_disk_keeps_from_starting_is_named(run):
    """Its page has hardly any fields, and may be the only one."""
    pages = {"kv-2:9090": {"state": "waiting for disk space", "checks": {"disk_space": False}}}

    assert "critical: node 2 at kv-2:9090 is sick (full)" in run({"kv-0": answer(0, "leader")}, pages=pages)[1]


def test_limits_are_named_before_and_when_they_are_reached(run):
    """A follower's full store refuses nothing while the leader's has room."""
    full = replace(answer(1), store_full="disk")
    pages = {"kv-0:9090": {"connections": {"open": 90, "limit": 100, "set_by": "ulimit -n"}}}
    text = run({"kv-0": answer(0, "leader"), "kv-1": full}, pages=pages)[1]

    assert "kv-0:9090 uses 90 of its limit of 100 connections.\n  what to do: close some, or raise ulimit -n" in text
    assert "store is full" not in text
    assert "the store is full (disk)" in run({"localhost": full})[1]
