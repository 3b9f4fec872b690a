"""The scripts of docs/bring-data.md, with files as people save them, and with a real Redis and etcd."""

import math
import os
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest
import redis

import kvorum
from kvorum.testing import find_free_ports
from tests.support.markdown import blocks
from tests.support.tools import require
from tests.support.waiting import until

PAGE = Path(__file__).parents[3] / "docs" / "bring-data.md"
CUSTOMERS = {("customer", "007"): {"id": "007", "name": "Zoë, Jr."}, ("customer", "8"): {"id": "8", "name": "B\no"}}


@pytest.fixture
def url(tmp_path):
    return f"file:{tmp_path}/data"


@pytest.fixture
def run(tmp_path, url):
    for block in blocks(PAGE.read_text(encoding="utf-8"), "py"):
        (tmp_path / block.file).write_text(block.text, encoding="utf-8")

    def script(*arguments, options=""):
        environment = os.environ | {"KVORUM_URL": url + options}
        command = [sys.executable, *arguments]
        return subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)

    return script


@contextmanager
def serving(folder, *command):
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.kill()


@pytest.mark.parametrize(
    "content",
    [
        'id,name\n007,"Zoë, Jr."\n8,"B\no"'.encode(),
        'Customers;;\r\n;;\r\n id ;name;\r\n007;Zoë, Jr.;\r\n;;\r\n8;"B\no";\r\n'.encode("utf-8-sig"),
        'name\tid\r\nZoë, Jr.\t007\r\n"B\no"\t8\r\n\r\n'.encode("utf-16"),
    ],
    ids=["plain", "spreadsheet", "unicode text"],
)
def test_csv_file_gives_the_same_records_however_it_was_saved(run, url, tmp_path, content):
    """Cells stay text."""
    (tmp_path / "in.csv").write_bytes(content)
    assert run("from_csv.py", "in.csv", "customer", "id", "--write").stdout == "2 keys written\n"
    with kvorum.connect(url) as db:
        assert dict(db.items()) == CUSTOMERS


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (b"id,name\n1,Zo\xeb\n", "save the file as CSV UTF-8"),
        (b"number,name\n1,a\n", "no column 'id'"),
        (b"id,name,name\n1,a,b\n", "line 1: two columns"),
        (b"Title\nid,name\n1,a\n1,b\n", "line 4: the id '1' is empty or repeated"),
        (b"id,price\n1,2\n2,3,50\n", "line 3: the cells don't match"),
        (b'id,name\n1,"a\n2,b\n', "line 3: unexpected end"),
        (b"Sorted by;id\nid;name\n1;a\n", "lines [1, 2] could be the header"),
        (b"Sorted by;id\n\nid,name\n1,a\n", "lines [1, 3] could be the header"),
        (b"id,sum\n7,1\n,1\n", "line 3: the id '' is empty or repeated; if it is a footer"),
        (b"id,n\n" + b"".join(b"%d,1\n" % n for n in range(30)) + b"id,m\n", "line 32: this looks like a header"),
    ],
)
def test_doubtful_csv_file_is_refused_before_any_write(run, tmp_path, content, cause):
    """The message names the cause."""
    (tmp_path / "in.csv").write_bytes(content)
    done = run("from_csv.py", "in.csv", "customer", "id", "--write")
    assert (done.returncode, cause in done.stderr, (tmp_path / "data").exists()) == (1, True, False), done.stderr


@pytest.mark.parametrize(
    ("content", "options", "stored"),
    [
        (b'"Customer\nname",id\r\nShop,7\r\n', [], {"7": {"Customer name": "Shop", "id": "7"}}),
        (b"Sorted by;id\nid;name\n7;Shop\n", ["--header", "2"], {"7": {"id": "7", "name": "Shop"}}),
        (b"id,name\nid,Indonesian\n", ["--header", "1"], {"id": {"id": "id", "name": "Indonesian"}}),
        (b"id,trade\nTotal,oil\n", [], {"Total": {"id": "Total", "trade": "oil"}}),
        (b"id,n\na,1\nb,2\nc,3\n", [], {key: {"id": key, "n": n} for key, n in zip("abc", "123", strict=True)}),
        (b"id,n\n7,1\n,1\n\nPrinted today\n,\n", ["--skip-last", "2"], {"7": {"id": "7", "n": "1"}}),
    ],
    ids=["wrapped heading", "chosen header", "heading as key", "named Total", "sum by chance", "footer"],
)
def test_header_and_rows_are_told_apart(run, url, tmp_path, content, options, stored):
    """An option settles what the file leaves open."""
    (tmp_path / "in.csv").write_bytes(content)
    assert run("from_csv.py", "in.csv", "customer", "id", "--write", *options).stderr == ""
    with kvorum.connect(url) as db:
        assert dict((db / "customer").items()) == stored


def test_csv_file_is_only_shown_without_write(run, tmp_path):
    """A footer is among the rows that are shown."""
    (tmp_path / "in.csv").write_text("id,n\n" + "".join(f"{n},1\n" for n in range(9)) + "Average,1\n")
    rows = [str([key, "1"]) for key in ("0", "1", "2", "7", "8", "Average")]
    shown = ["['id', 'n']", *rows[:3], "...", *rows[3:], "10 rows; nothing is stored without --write"]
    assert run("from_csv.py", "in.csv", "customer", "id").stdout.splitlines() == shown
    assert not (tmp_path / "data").exists()


def test_redis_types_and_ttls_arrive(run, url, tmp_path):
    """The set and the large strings each exceed one transaction. A stream is named, and binary values need CBOR."""
    require("redis-server")
    (port,) = find_free_ports(1)
    address = f"redis://127.0.0.1:{port}/0"
    large = {f"large:{number}": "x" * 3_000_000 for number in range(4)}
    with serving(tmp_path, "redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""):
        until(lambda: subprocess.run(["redis-cli", "-p", str(port), "ping"], check=False).returncode == 0)
        with redis.Redis.from_url(address) as source:
            source.mset(large | {"empty": "", "binary": b"\xff"})
            source.set("session", "Zoë", ex=3600)
            source.hset("user:7", mapping={"name": "Ana"})
            source.rpush("log", "b", "a", "b")
            source.expire("log", 3600)
            source.sadd("tags", *range(10_001))
            source.zadd("scores", {"ana": 31, "bo": 9.5})
            source.xadd("events", {"a": "b"})
        assert "key 'binary'" in run("from_redis.py", address, options="-as-json").stderr
        done = run("from_redis.py", address, options="?values=cbor")
    assert (done.returncode, done.stderr) == (1, "not copied: 'events' (stream)\n")
    wanted = large | {"empty": "", "binary": b"\xff", "session": "Zoë", "user:7": {"name": "Ana"}}
    wanted |= {("log", 0): "b", ("log", 1): "a", ("log", 2): "b"}
    wanted |= dict.fromkeys([("scores", 9.5, "bo"), ("scores", 31.0, "ana")], True)
    with kvorum.connect(url, codec="cbor") as db:
        assert dict(db.items()) == wanted | {("tags", str(number)): True for number in range(10_001)}
        assert [3000 < db.ttl(key) < 3610 for key in ("session", ("log", 2))] == [True, True]
        assert db.ttl("user:7") == math.inf


def test_etcd_keys_of_a_prefix_arrive_with_the_time_of_their_leases(run, url, tmp_path, monkeypatch):
    """Values may be empty or binary."""
    require("etcd", "etcdctl")
    clients, peers = (f"http://127.0.0.1:{port}" for port in find_free_ports(2))
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", clients)

    def etcdctl(*arguments):
        return subprocess.run(["etcdctl", *arguments], capture_output=True, check=False).stdout.decode()

    addresses = [f"--listen-client-urls={clients}", f"--advertise-client-urls={clients}", f"--listen-peer-urls={peers}"]
    with serving(
        tmp_path, "etcd", *addresses, f"--initial-advertise-peer-urls={peers}", f"--initial-cluster=default={peers}"
    ):
        until(lambda: etcdctl("put", "/other", "v") == "OK\n")
        etcdctl("put", "/config/owner", "Zoë", "--lease", etcdctl("lease", "grant", "3600").split()[1])
        etcdctl("put", "/config/empty", "")
        etcdctl("put", "/config/binary", b"\xff")
        done = run("from_etcd.py", "/config/", options="?values=cbor")
    assert done.stdout == "3 keys written\n", done.stderr
    with kvorum.connect(url, codec="cbor") as db:
        assert dict(db.items()) == {"/config/binary": b"\xff", "/config/empty": "", "/config/owner": "Zoë"}
        assert 3000 < db.ttl("/config/owner") < 3610
        assert db.ttl("/config/empty") == math.inf
