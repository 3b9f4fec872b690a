"""`kvorum set` and `kvorum delete` leave a table's indexes exact, and `get` and `range` explain their entries."""

import json
import os
import subprocess
import sys
from dataclasses import dataclass

import pytest
from typer.testing import CliRunner

import kvorum
from kvorum.cli.commands import app
from kvorum_client.toolkit import Bridge
from kvorum_client.tuples import pack
from tests.support.harness import KVORUM, Cluster, shared


@dataclass
class Order:
    id: int
    number: str
    customer: str


orders = kvorum.Table("order", Order, key="id")
by_number, by_customer = orders.index("number", unique=True), orders.index("customer")
ORDERS = [Order(1, "A-1", "ana"), Order(2, "A-2", "ana")]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with shared(Cluster(tmp_path_factory.mktemp("node"), 1).alone()) as cluster:
        yield cluster.nodes[0].endpoint


@pytest.fixture
def db(node):
    with kvorum.connect(f"kvorum://{node}/shop?timeout=120") as db:
        db.clear()
        orders.prepare(db)
        for order in ORDERS:
            orders.put(db, order)
        yield db


@pytest.fixture
def run(node):
    """The command, with keys in hex or below the path of a URL."""

    def command(*words, path="shop"):
        target = ["--endpoints", node] if "--hex" in words else ["--url", f"kvorum://{node}/{path}?timeout=120"]
        return CliRunner().invoke(app, [*words, *target])

    return command


def raw(*elements):
    return pack(("shop", *elements)).hex()


@pytest.mark.parametrize(
    "words",
    [
        ("set", "('order', 'record', 1)", "{}"),
        ("set", "('order', 'record', 3)", "{}", "--if-absent"),
        ("set", "('order', 'definition')", "{}"),
        ("set", "('order', 'walk', 'rewrite', 'rename')", "true"),
        ("set", "--hex", raw("order", "record", 1), "00", "--family", "default"),
        ("delete", "('order', 'definition')"),
        ("delete", "('order', 'unique', 'number', 'A-1')"),
        ("delete", "--prefix", "('order', 'record')"),
        ("delete", "--prefix", "('order', 'index', 'customer', 'ana')"),
        ("delete", "--text-prefix", "('order', 'r')"),
        ("delete", "--hex", "--prefix", raw("order", "unique")[:-6]),
        ("delete", "--hex", "--range", raw("a"), raw("order", "e")),
        ("delete", "--hex", "--range", raw("order", "record", 2), raw("z")),
    ],
    ids=" ".join,
)
def test_part_of_a_table_is_refused(db, run, words):
    """Also by a range that ends in the middle of a name."""
    before = dict(db.items())
    refused = run(*words)
    assert (refused.exit_code, "table 'order'" in refused.stderr, dict(db.items())) == (1, True, before)


@pytest.mark.parametrize("words", [("set", "(1,)", "{}"), ("delete", "--prefix", "(1,)")], ids=" ".join)
def test_url_that_ends_inside_the_table_is_refused(db, run, words):
    """The definition lies outside the URL's subspace."""
    assert (run(*words, path="shop/order/record").exit_code, orders.page(db).items) == (1, ORDERS)


@pytest.mark.parametrize("key", [("('order', 'record', 1)",), ("--hex", raw("order", "record", 1))], ids=" ".join)
def test_record_is_deleted_with_its_entries(db, run, key):
    """A missing record is no error."""
    assert [run("delete", *key).exit_code for _ in range(2)] == [0, 0]
    assert (orders.page(db).items, by_number.count(db), by_customer.count(db)) == (ORDERS[1:], 1, 1)


@pytest.mark.parametrize("key", [("('order', 'record', 1)",), ("note",), ("--hex", raw("note"))], ids=" ".join)
@pytest.mark.parametrize("output", ["text", "json"])
def test_delete_says_if_there_was_no_such_key(db, run, key, output):
    """Only on standard error, so a script sees no difference."""
    db.set("note", 1)
    first, again = (run("delete", *key, "-o", output) for _ in range(2))
    assert (first.stderr, again.exit_code, again.stdout) == ("", 0, first.stdout)
    assert "nothing was deleted: no such key" in again.stderr


@pytest.mark.parametrize("stored", [b"\xff", b"[]", b'{"id":1,"number":"A-1","customer":"ana"}'])
def test_damaged_record_is_deleted(db, run, stored):
    """A plain write has replaced it."""
    db.with_codec("bytes").set(("order", "record", 1), stored)
    assert run("delete", "('order', 'record', 1)").exit_code == 0
    assert orders.page(db).items == by_customer.page(db).items == ORDERS[1:]


@pytest.mark.parametrize(
    "words",
    [
        ("--prefix", "order"),
        ("--text-prefix", "ord"),
        ("--hex", "--range", raw("order", "a"), raw("order", "z")),
    ],
    ids=" ".join,
)
def test_whole_table_is_deleted(db, run, words):
    """By any range that has all its keys."""
    assert (run("delete", *words).exit_code, db.count()) == (0, 0)


@pytest.mark.parametrize(
    "words",
    [
        ("set", "('song', 'record', 1)", "1"),
        ("delete", "--prefix", "('song', 'index')"),
        ("delete", "--prefix", "('order', 'note')"),
        ("set", "--hex", raw("order", "record", 1), "00", "--family", "aside"),
    ],
    ids=" ".join,
)
def test_other_keys_are_written(db, run, words):
    """They are only named like those of a table, or lie beside one."""
    db.set(("song", "definition"), {"format": 1})
    assert (run(*words).exit_code, by_customer.page(db).items) == (0, ORDERS)


tenants = kvorum.Table("tenant", Order, key=("customer", "id"))
tenants.index("number", unique=True), tenants.index("id")
OF_TENANTS = [Order(1, "A-1", "ana"), Order(2, "A-2", "ana"), Order(1, "B-1", "record")]


@pytest.fixture
def filled_tenants(db):
    tenants.prepare(db)
    tenants.put_many(db, OF_TENANTS)


@pytest.mark.usefixtures("filled_tenants")
def test_record_with_two_key_fields_is_read_and_deleted(db, run):
    """It is deleted only by its whole key, and never set."""
    key, of_ana = "('tenant', 'record', 'ana', 2)", "('tenant', 'record', 'ana')"
    assert json.loads(run("get", key).stdout)["number"] == "A-2"
    listed = json.loads(run("range", "--prefix", of_ana, "-o", "json").stdout)
    assert [each["value"]["number"] for each in listed] == ["A-1", "A-2"]
    for words in (("set", key, "{}"), ("set", of_ana, "{}"), ("delete", "--prefix", of_ana)):
        assert "table 'tenant'" in run(*words).stderr
    half = run("delete", of_ana)
    assert (half.exit_code, "no such key" in half.stderr, tenants.page(db).items) == (0, True, OF_TENANTS)

    assert [run("delete", each).exit_code for each in (key, "('tenant', 'record', 'record', 1)")] == [0, 0]

    assert (tenants.page(db).items, tenants.check(db), db.count("tenant")) == (OF_TENANTS[:1], [], 4)


@pytest.mark.slow
@pytest.mark.usefixtures("filled_tenants")
def test_table_with_two_key_fields_is_exported_and_imported(db, run, tmp_path):
    """Whole, and then its changes. It goes into no table that exists."""
    whole, changes, copy = str(tmp_path / "whole"), str(tmp_path / "changes"), db / "copy"
    assert run("export", whole, "--subspace", "tenant").exit_code == 0
    tenants.put(db, Order(2, "A-3", "ana"))
    assert run("export", changes, "--subspace", "tenant", "--changes-since", whole).exit_code == 0

    for file, expected in ((whole, OF_TENANTS), (changes, tenants.page(db).items)):
        assert run("import", file, "--subspace", "tenant", path="shop/copy").exit_code == 0
        assert (tenants.page(copy).items, tenants.check(copy)) == (expected, [])
    assert "exists already" in " ".join(run("import", whole, "--subspace", "tenant", path="shop/copy").stderr.split())


def on_a_terminal(node, *words, options="", code=0):
    screen, terminal = os.openpty()
    with os.fdopen(screen, "rb", buffering=0) as shown, os.fdopen(terminal, "wb") as output:
        url = f"kvorum://{node}/shop?timeout=120{options}"
        line = [sys.executable, "-m", "kvorum", *words, "--url", url]
        plain = os.environ | {"TERM": "dumb"}  # no progress bar
        assert subprocess.run(line, stdout=output, stderr=output, env=plain, check=False).returncode == code
        output.write(b"\0")
        output.flush()
        return b"".join(iter(lambda: shown.read(1), b"\0")).decode()


@pytest.mark.slow
def test_entry_is_explained_only_to_people(node, db, run):
    """Programs get what is stored. A value can't steer the terminal."""
    orders.put(db, Order(3, "A-3", "\x1b[2J\x9b"))
    entry = "('order', 'unique', 'number', 'A-1')"
    assert on_a_terminal(node, "get", entry) == '"1501"  # record 1: number="A-1"\r\n'
    lines = on_a_terminal(node, "range", "--prefix", "order").splitlines()
    assert lines[1].endswith(r'"1503"  # record 3: customer="\u001b[2J\u009b"')
    assert lines[2] == """('order', 'index', 'customer', 'ana', 1)\t"1501"  # record 1: customer="ana\""""
    assert sum("#" in line for line in lines) == 6
    assert json.loads(on_a_terminal(node, "get", entry, "-o", "json"))["value"] == "1501"
    assert (run("get", entry).stdout, "#" in run("range").stdout) == ('"1501"\n', False)


@pytest.mark.slow
@pytest.mark.usefixtures("filled_tenants")
def test_entry_names_all_fields_of_a_key(node, db):
    """In a list, and in a watch."""
    lines = on_a_terminal(node, "range", "--prefix", "tenant").splitlines()
    comments = [line.partition("  # record ")[2] for line in lines if "#" in line]
    assert comments[:3] == ['("ana", 1): id=1', '("record", 1): id=1', '("ana", 2): id=2']
    assert comments[3:] == ['("ana", 1): number="A-1"', '("ana", 2): number="A-2"', '("record", 1): number="B-1"']

    version = Bridge(db).call(db.db.client.transaction().get_read_version())
    tenants.put(db, Order(7, "C-7", "cy"))
    screen, terminal = os.openpty()
    words = "watch", "('tenant', 'unique')", "--from-version", str(version), "--url", f"kvorum://{node}/shop"
    with os.fdopen(screen) as shown, subprocess.Popen([*KVORUM, *words], stdout=terminal) as watch:
        os.close(terminal)
        try:
            line = next(line for line in shown if "C-7" in line)
        finally:
            watch.kill()
    assert line.endswith('# record ("cy", 7): number="C-7"\n')


@pytest.mark.slow
def test_names_and_values_do_not_control_a_terminal(node, db, run, tmp_path):
    """JSON keeps its meaning, and a pipe gets the bytes that are stored."""
    text = "a\x1b]0;title\x07\x9b2J\r"
    db.set(("note", text), text)
    db.with_codec("str").set("raw", text)
    orders.prepare(db / text)
    assert run("export", str(tmp_path / "export")).exit_code == 0
    listed = on_a_terminal(node, "range", "--prefix", "note", "-o", "json")
    shown = [
        listed,
        on_a_terminal(node, "get", "raw", options="&values=str"),
        on_a_terminal(node, "range", "--text-prefix", "raw", options="&values=bytes"),
        on_a_terminal(node, "export", "-"),
        on_a_terminal(node, "import", str(tmp_path / "export"), code=1),
    ]
    for each in shown:
        assert "]0;title" in each
        assert "".join(each.replace("\t", " ").split("\r\n")).isprintable(), each
    assert json.loads(listed)[0]["value"] == text
    piped = CliRunner().invoke(app, ["get", "raw", "--url", f"kvorum://{node}/shop?values=str&timeout=120"])
    assert piped.stdout_bytes == text.encode()
