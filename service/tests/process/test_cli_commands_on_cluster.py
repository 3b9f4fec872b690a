"""The kvorum command and the client against three real nodes."""

from __future__ import annotations

import asyncio
import base64
import json
import os
import signal
import subprocess

import pytest
from typer.testing import CliRunner, Result

import kvorum as kvorum_package
from kvorum.cli.commands import app
from kvorum.testing import wait_for
from kvorum_client import ConflictError, KvorumClient
from tests.support.fork_server import KVORUM, spawn
from tests.support.harness import kvorum
from tests.support.patience import PatientCluster

pytestmark = pytest.mark.process

START_S = 120.0

LASTING = {"ttl_seconds": None, "lease_id": None}


def here(*arguments: str) -> Result:
    """The same in this process, which is quicker."""
    return CliRunner().invoke(app, arguments)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Three nodes with a leader, for all tests of this file."""
    with PatientCluster(tmp_path_factory.mktemp("cluster")) as made:
        made.start()
        made.leader()
        wait_for(lambda: all(node.ready() for node in made.nodes), "cluster", made.nodes, START_S)
        yield made


@pytest.fixture
def endpoints(cluster):
    """All client endpoints, as the command wants them."""
    return ",".join(cluster.endpoints)


def test_whole_ranges_are_deleted_at_once_and_never_by_an_empty_variable(endpoints):
    """By their prefix or between two keys; whoever gives no bound at all is asked what they mean."""
    for key in ("gone/a", "gone/b", "gone/c", "gone0"):
        assert here("set", "-e", endpoints, key, "v").exit_code == 0
    between = here("delete", "-e", endpoints, "--range", "gone/a", "gone/b")
    assert (between.exit_code, between.stdout) == (0, "OK: deleted every key from gone/a up to gone/b\n")
    assert here("delete", "-e", endpoints, "--prefix", "gone/").exit_code == 0
    assert here("range", "-e", endpoints, "--prefix", "gone").stdout == "gone0\tv\n"
    for wrong in ((), ("--prefix", ""), ("gone0", "--prefix", "gone"), ("--range", "b", "a")):
        assert here("delete", "-e", endpoints, *wrong).exit_code == 2
    assert here("get", "-e", endpoints, "gone0").exit_code == 0


def test_keys_written_are_read_ranged_and_deleted(endpoints):
    """Set, get, range and delete do what they say, binary keys and families included, with exit codes."""
    assert here("set", "-e", endpoints, "--hex", "636c692f00ff", "6f6e65").exit_code == 0
    assert here("set", "-e", endpoints, "cli/b", r"two\n").exit_code == 0
    assert here("set", "-e", endpoints, "cli/b", "three", "--family", "other").exit_code == 0

    assert here("get", "-e", endpoints, "--hex", "636c692f00ff").stdout == "6f6e65\n"
    found = here("get", "-e", endpoints, "cli/b", "-f", "other", "-o", "json", "--consistency", "local")
    assert json.loads(found.stdout) == {"key": "cli/b", "found": True, "value": "three", "encoding": "utf-8"} | LASTING
    found = here("range", "-e", endpoints, "cli/", "cli0", "-o", "json")
    assert json.loads(found.stdout) == [
        {"key": "Y2xpLwD/", "value": "b25l", "encoding": "base64"},
        {"key": "cli/b", "value": r"two\n", "encoding": "utf-8"},
    ]
    assert here("range", "-e", endpoints, "none/", "none0", "-o", "json").stdout == "[]\n"
    backwards = here("range", "-e", endpoints, "636c692f", "636c6930", "--hex", "-r", "--limit", "1", "--keys-only")
    assert backwards.stdout == "636c692f62\n"

    assert here("delete", "-e", endpoints, "cli/b").exit_code == 0
    gone = here("get", "-e", endpoints, "cli/b")
    assert (gone.exit_code, gone.stdout) == (3, "")
    assert gone.stderr == "kvorum: no such key; keys of Python programs need --url\n"


def test_lease_ends_with_its_keys(endpoints):
    """From the id that grant prints to the exit code that says that it is gone."""
    lease = here("lease", "grant", "600", "-e", endpoints).stdout.strip()
    assert here("set", "leases/leased", "v", "--lease", lease, "-e", endpoints).exit_code == 0
    assert here("set", "leases/timed", "v", "--ttl", "600", "-e", endpoints).exit_code == 0
    assert here("lease", "renew", lease, "-e", endpoints).stdout == "600 s\n"
    listed = json.loads(here("lease", "list", "-e", endpoints, "-o", "json").stdout)
    assert {"lease_id": int(lease), "ttl_seconds": 600.0, "keys": 1} in listed
    assert here("lease", "revoke", lease, "-e", endpoints).stdout == "OK\n"
    assert here("get", "leases/leased", "-e", endpoints).exit_code == 3
    assert here("get", "leases/timed", "-e", endpoints).stdout == "v"
    for command in (("lease", "renew", lease), ("lease", "revoke", lease), ("set", "k", "v", "--lease", lease)):
        gone = here(*command, "-e", endpoints)
        assert (gone.exit_code, "it has ended" in gone.stderr) == (3, True)


def test_values_come_out_as_they_went_in(endpoints):
    """Byte for byte, from an argument or from stdin, to a pipe; a range gives the same bytes."""

    def raw(*arguments: str | bytes, given: bytes = b"") -> bytes:
        found = CliRunner().invoke(app, [*map(os.fsdecode, arguments), "-e", endpoints], input=given)
        assert found.exit_code == 0, found.stderr
        return found.stdout_bytes

    every = bytes(range(256)) * 2
    raw("set", "raw/a", "-", given=every)
    raw("set", b"raw/b\xff", r'{"a":"x\ny"}')

    assert raw("get", "raw/a") == every
    assert raw("get", b"raw/b\xff") == rb'{"a":"x\ny"}'
    assert raw("range", "raw/", "raw0") == b"raw/a\t" + every + b"\n" + b"raw/b\xff\t" + rb'{"a":"x\ny"}' + b"\n"


def test_range_of_a_prefix_holds_all_keys_that_begin_like_it(endpoints):
    """Also where no key lies behind them; the bounds of a range beside it are a mistake."""
    for key in ("70", "7000", "70ff", "70ffff61", "71", "ffff", "ffff00"):
        assert here("set", "-e", endpoints, "--hex", "--family", "prefixes", key, "00").exit_code == 0

    def keys(prefix):
        asked = ("--prefix", prefix, "--hex", "--keys-only", "--family", "prefixes")
        return here("range", "-e", endpoints, *asked).stdout.split()

    assert keys("70") == ["70", "7000", "70ff", "70ffff61"]
    assert keys("70ff") == ["70ff", "70ffff61"]
    assert keys("ffff") == ["ffff", "ffff00"]
    assert keys("ff") == ["ffff", "ffff00"]
    both = here("range", "-e", endpoints, "a", "--prefix", "b")
    assert both.exit_code == 2
    assert "leave BEGIN and END out" in both.stderr


@pytest.fixture(params=["bytes", "family", "url"])
def notation(request, endpoints):
    """The options of each way to name keys."""
    ways = {"bytes": ("-e", endpoints), "family": ("-e", endpoints, "-f", request.node.originalname)}
    return ways.get(request.param, ("-u", f"kvorum://{endpoints}/scripts"))


def test_set_with_a_condition_writes_or_exits_with_7(notation):
    """An empty value, as from an unset variable, is refused."""
    steps = [("a", "--if-value", "a"), ("b", "--if-absent"), ("c", "--if-absent"), ("d", "--if-value", "c")]
    steps += [("e", "--if-value", ""), ("f", "--if-value", "b"), ("g", "--if-absent", "--if-value", "f")]
    steps += [("-", "--if-value", "-")]
    assert [here("set", *notation, "race", *step).exit_code for step in steps] == [7, 0, 7, 7, 2, 0, 2, 2]
    lost = here("set", *notation, "race", "h", "--if-absent", "-o", "json")
    assert (json.loads(lost.stdout)["ok"], lost.stderr) == (False, "kvorum: not written: the key exists\n")
    assert here("get", *notation, "race").stdout.strip('"\n') == "f"


def test_if_value_compares_values_and_never_deletes(endpoints):
    """The order of an object's fields does not count, and null is refused as without a condition."""
    url = ("-u", f"kvorum://{endpoints}/scripts", "object")
    assert here("set", *url, '{"a": 1, "b": 2}').exit_code == 0
    assert here("set", *url, "5", "--if-value", '{"b": 2, "a": 1}').exit_code == 0
    assert "give --if-absent" in here("set", *url, "6", "--if-value", "null").stderr
    assert here("set", *url, "null", "--if-value", "5").exit_code == here("set", *url, "null").exit_code != 0
    assert here("get", *url).stdout == "5\n"


def test_get_shows_the_ttl_and_range_counts(notation, endpoints):
    """For a missing key, a key with a TTL, and a key of a lease."""

    def shown(key):
        return json.loads(here("get", *notation, key, "-o", "json").stdout)

    assert shown("timed1").items() >= (LASTING | {"found": False}).items()
    assert here("range", *notation, "--text-prefix", "timed", "--count").stdout == "0\n"
    with kvorum_package.connect(f"kvorum://{endpoints}") as db, db.lease(ttl=600) as lease:
        here("set", *notation, "timed1", "v", "--ttl", "1h", "--if-absent")
        here("set", *notation, "timed2", "v", "--lease", str(lease.id), "--if-absent")
        assert 3000 < shown("timed1")["ttl_seconds"] <= 3610
        assert shown("timed2").items() >= {"ttl_seconds": 600, "lease_id": lease.id}.items()
        counted = here("range", *notation, "--text-prefix", "timed", "--count", "-o", "json")
    assert json.loads(counted.stdout) == {"count": 2}
    assert here("range", *notation, "--count", "--limit", "1").exit_code == 2


def test_keys_of_programs_are_read_and_written_with_their_url(endpoints):
    """In both directions, and apart from the same names in bytes."""
    url = f"kvorum://{endpoints}/shell"
    with kvorum_package.connect(url) as db:
        db.set("greeting", "hello")
        db.set(("user", 42), {"name": "Ana"})
        db.add("visits", 5)
        assert here("get", "-u", url, "greeting").stdout == "hello\n"
        assert (
            here("get", "-u", url, "visits", "-o", "json").stdout
            == json.dumps({"key": "visits", "value": 5, "found": True} | LASTING, indent=2) + "\n"
        )
        shown = 'greeting\thello\n(\'user\', 42)\t{"name": "Ana"}\nvisits\t5\n'
        assert here("range", "--url", url).stdout == shown
        assert here("get", "-e", endpoints, "greeting").exit_code == 3

        assert here("set", "--url", url, "('user', 43)", '["Bo", 7]').exit_code == 0
        assert here("set", "--url", url, "2024", '"5"').exit_code == 0
        assert (db.get(("user", 43)), db.get("2024")) == (["Bo", 7], "5")
        command = [*KVORUM, "watch", "--url", url, "user", "-o", "json"]
        with (
            db.watch() as changes,
            spawn([*command, "--from-version", str(changes.version)], stdout=-1) as w,
        ):
            db.set(("user", 44), "Cy")
            seen = json.loads(w.stdout.readline())
            assert (seen["type"], seen["key"], seen["value"]) == ("set", "('user', 44)", "Cy")
            w.send_signal(signal.SIGINT)
            assert w.wait(START_S) == 130
        assert here("delete", "--url", url, "--prefix", "user").exit_code == 0
        assert dict(db.items()) == {"2024": "5", "greeting": "hello", "visits": 5}
    for wrong in (("get", "(user"), ("get", "k", "--hex"), ("set", "k", "{x"), ("delete",), ("range", "a", "b")):
        assert here(*wrong, "--url", url).exit_code == 2
    assert here("set", "k", "null", "--url", url).exit_code == 1


def test_watch_prints_changes_as_they_come_until_interrupted(endpoints):
    """Byte for byte to a pipe, or one JSON object a line; it ends without a word."""
    begin = json.loads(here("status", "-e", endpoints, "-o", "json").stdout)["nodes"][0]["applied_index"]
    options = ["-e", endpoints, "--from-version", str(begin)]
    command = [*KVORUM, "watch", "seen/", *options]
    every = bytes(range(256))
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with spawn(command, **pipes) as plain, spawn([*command, "-o", "json"], **pipes) as objects:
        assert CliRunner().invoke(app, ["set", "seen/a", "-", "-e", endpoints], input=every).exit_code == 0
        assert here("set", "unseen", "x", "-e", endpoints).exit_code == 0
        assert here("delete", "seen/a", "-e", endpoints).exit_code == 0

        expected = b"set\tseen/a\t" + every + b"\n" + b"delete\tseen/a\n"
        assert plain.stdout.read(len(expected)) == expected
        lines = [json.loads(objects.stdout.readline()) for _ in range(2)]
        assert begin < lines[0].pop("version") < lines[1].pop("version")
        assert lines == [
            {
                "type": "set",
                "family": "default",
                "key": base64.b64encode(b"seen/a").decode(),
                "value": base64.b64encode(every).decode(),
                "encoding": "base64",
            },
            {"type": "delete", "family": "default", "key": "seen/a", "encoding": "utf-8"},
        ]
        for process in (plain, objects):
            process.send_signal(signal.SIGINT)
            assert (process.wait(START_S), process.stderr.read(), process.stdout.read()) == (130, b"", b"")


def test_status_one_leader_and_all_members(endpoints):
    """Exactly one node leads, and all agree on it."""
    document = json.loads(kvorum("status", "-e", endpoints, "-o", "json").stdout)

    assert [node["role"] for node in document["nodes"]].count("leader") == 1
    assert len({node["leader_endpoint"] for node in document["nodes"]}) == 1
    assert document["leader"] == document["nodes"][0]["leader_endpoint"]
    assert all(len(node["members"]) == 3 for node in document["nodes"])


def test_verify_while_nobody_writes_finds_equal_states(endpoints):
    """All nodes give the same hash at one index."""
    result = kvorum("verify", "-e", endpoints, "-o", "json")

    assert result.returncode == 0, result.stderr
    assert json.loads(result.stdout)["equal"] is True


def test_wal_inspect_of_a_running_node_reads_its_log(cluster):
    """The log of a live node can be looked at without harm."""
    result = kvorum("wal", "inspect", str(cluster.nodes[0].data_directory / "log"), "-o", "json")

    assert result.returncode == 0, result.stderr
    assert json.loads(result.stdout)["recovered"]["last_index"] > 0


def test_serve_port_taken_says_so(cluster, tmp_path):
    """A second node on the same port does not start and names the port."""
    port = str(cluster.nodes[0].port)
    result = kvorum("serve", "-p", port, "-d", str(tmp_path / "data"), "--log-dir", str(tmp_path / "logs"))

    assert result.returncode == 1
    assert port in result.stderr


async def test_client_transactions_on_real_nodes_conflict_and_retry(cluster):
    """Concurrent increments through all nodes lose nothing; a stale read is a conflict."""
    async with KvorumClient(cluster.endpoints) as client:

        async def increment(transaction):
            count = int(await transaction.get(b"txn/counter") or b"0")
            transaction.set(b"txn/counter", b"%d" % (count + 1))

        await asyncio.gather(*(client.run(increment) for _ in range(50)))
        assert await client.get(b"txn/counter") == b"50"

        transaction = client.transaction()
        await transaction.get_range(b"txn/", b"txn0")
        await client.set(b"txn/new", b"")
        transaction.set(b"out", b"")
        with pytest.raises(ConflictError):
            await transaction.commit()


async def test_client_transaction_features_on_real_nodes(cluster):
    """Own writes in ranges, unknown families, stamps and long scans work on the real thing."""
    async with KvorumClient(cluster.endpoints) as client:
        async with client.transaction() as fill:
            for number in range(2500):
                fill.set(b"scan/%05d" % number, b"x")
        async with client.transaction() as transaction:
            assert await transaction.get(b"k", family="never") is None
            assert await transaction.get_range(family="never") == []
            transaction.delete(b"scan/00000")
            transaction.set(b"scan/00000a", b"y")
            pairs = await transaction.get_range(b"scan/", b"scan0", limit=2)
            assert [(b"scan/00000a", b"y"), (b"scan/00001", b"x")] == pairs
            assert len(await transaction.snapshot.get_range(b"scan/", b"scan0")) == 2500
            transaction.set_versionstamped_key(b"stamp/" + bytes(10), b"v", family="f")
        stamp = transaction.committed_version.to_bytes(8, "big") + bytes(2)
        assert (b"stamp/" + stamp,) == transaction.generated_keys
        assert await client.get(b"stamp/" + stamp, family="f") == b"v"
        assert len([pair async for pair in client.scan(b"scan/", b"scan0")]) == 2500
        assert len(await client.get_range(b"scan/", b"scan0", limit=7, reverse=True)) == 7
        assert await client.get_read_version() >= transaction.committed_version
        assert (await client.cluster_health()).total_nodes_count == 3


async def test_client_every_single_node_takes_every_call(cluster):
    """A client that knows one follower only still reads and writes."""
    for number, endpoint in enumerate(cluster.endpoints):
        async with KvorumClient([endpoint]) as client:
            await client.set(b"single/%d" % number, b"v")
            assert await client.get(b"single/%d" % number, consistency="local") == b"v"
            assert await client.set_versionstamped_value(b"single/s", bytes(10)) != bytes(10)
            await client.delete(b"single/%d" % number)
            assert await client.get(b"single/%d" % number) is None
