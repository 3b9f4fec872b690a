"""An import never mixes its records with those of a table in the target, because the indexes would be wrong."""

import subprocess
import sys
from dataclasses import dataclass

import pytest
from typer.testing import CliRunner

import kvorum
from kvorum.cli.commands import app
from kvorum.export.batches import COMMIT_KEYS

pytestmark = pytest.mark.slow


@dataclass
class Order:
    id: int
    customer: str


orders = kvorum.Table("order", Order, key="id")
by_customer = orders.index("customer")


def run(*arguments):
    return CliRunner().invoke(app, [*map(str, arguments)])


def piped(file, *arguments):
    line = [sys.executable, "-m", "kvorum", "import", "-", *arguments]
    return subprocess.run(line, input=file.read_text(), capture_output=True, text=True, check=False)


@pytest.fixture
def url(tmp_path):
    return f"file:{tmp_path}/db"


@pytest.fixture
def db(url):
    with kvorum.connect(url) as db:
        yield db


@pytest.fixture
def export(db, url, tmp_path):
    """Of the shop, in which the order has changed since. A whole commit of other keys stands before the table."""
    shop, file = db / "shop", tmp_path / "export"
    shop.set_many({("item", number): "old" for number in range(COMMIT_KEYS)})
    orders.prepare(shop)
    orders.put(shop, Order(1, "ana"))
    assert run("export", file, "--url", url, "--subspace", "shop").exit_code == 0
    shop.set(("item", 0), "new")
    orders.put(shop, Order(1, "bo"))
    return file


def test_export_goes_over_its_table_only_with_replace(db, url, export):
    """A refused file writes nothing, and a refused pipe nothing into the table."""
    before = dict(db.items())
    refused = run("import", export, "--url", url, "--subspace", "shop")
    assert (refused.exit_code, "table shop/order" in refused.stderr, dict(db.items())) == (1, True, before)

    assert piped(export, "--url", url, "--subspace", "shop").returncode == 1
    assert by_customer.page(db / "shop").items == [Order(1, "bo")]

    assert run("import", export, "--url", url, "--subspace", "shop", "--replace").exit_code == 0
    assert by_customer.page(db / "shop").items == by_customer.page(db / "shop", "ana").items == [Order(1, "ana")]


@pytest.mark.parametrize(
    ("key", "options"),
    [('["order","record",1]', ["shop"]), ("1", ["shop/order/record"]), ("1", ["shop/order/record", "--replace"])],
)
def test_record_without_its_entries_is_refused(db, url, export, key, options):
    """Also where the target lies inside the table."""
    export.write_text(f'{{"key":{key},"value":{{"id":1,"customer":"ana","$sort":{{}}}}}}\n')
    refused = run("import", export, "--url", url, "--subspace", *options)
    assert (refused.exit_code, "line 1" in refused.stderr, orders.get(db / "shop", 1)) == (1, True, Order(1, "bo"))


def test_changes_of_records_without_their_entries_are_refused(db, url, export, tmp_path):
    """Only the changes of a whole table may go into one."""
    first, rest, records = tmp_path / "first", tmp_path / "rest", ("--url", url, "--subspace", "shop/order/record")
    assert run("export", first, *records).exit_code == 0
    orders.put(db / "shop", Order(1, "cy"))
    assert run("export", rest, *records, "--changes-since", first).exit_code == 0
    orders.put(db / "shop", Order(1, "di"))

    assert (run("import", rest, *records).exit_code, orders.get(db / "shop", 1)) == (1, Order(1, "di"))


@pytest.mark.parametrize("options", [[], ["--replace"]])
def test_two_exports_of_a_table_in_one_file_are_refused(db, url, export, options):
    """The entry of the first customer would stay."""
    export.write_text(export.read_text() + run("export", "--url", url, "--subspace", "shop").stdout)
    refused = run("import", export, "--url", url, "--subspace", "copy", *options)
    assert (refused.exit_code, "the same table" in refused.stderr, db.count("copy")) == (1, True, 0)


def test_table_moves_through_a_pipe_and_takes_the_later_changes(db, url, tmp_path):
    """The table that the first commit defines does not stop the later ones."""
    shop, first, rest = db / "shop", tmp_path / "first", tmp_path / "rest"
    orders.prepare(shop)
    db.run(lambda tr: [orders.put(tr / "shop", Order(number, "ana")) for number in range(COMMIT_KEYS)])
    assert run("export", first, "--url", url, "--subspace", "shop").exit_code == 0
    orders.put(shop, Order(1, "bo"))
    assert run("export", rest, "--url", url, "--subspace", "shop", "--changes-since", first).exit_code == 0

    assert piped(first, "--url", url, "--subspace", "copy").returncode == 0
    assert run("import", rest, "--url", url, "--subspace", "copy").exit_code == 0
    assert dict((db / "copy").items()) == dict(shop.items())


def test_one_table_goes_back_as_a_subspace(db, url, export, tmp_path):
    """The other keys stay."""
    file, table = tmp_path / "table", ("--url", url, "--subspace", "shop/order")
    assert run("export", file, *table).exit_code == 0
    orders.put(db / "shop", Order(1, "cy"))
    assert run("import", file, *table, "--replace").exit_code == 0
    assert (by_customer.page(db / "shop").items, db.get(("shop", "item", 0))) == ([Order(1, "bo")], "new")


def test_another_family_takes_the_export(db, url, export):
    """The table stays as it is."""
    assert run("import", export, "--url", url, "--subspace", "shop", "--family", "aside").exit_code == 0
    assert by_customer.page(db / "shop").items == [Order(1, "bo")]


def test_keys_that_only_look_like_a_table_are_overwritten(db, url, tmp_path):
    """The stored value decides what a table is."""
    file = tmp_path / "lines"
    file.write_text('{"key":["word","definition"],"value":"new"}\n')
    db.set(("word", "definition"), "old")
    assert run("import", file, "--url", url).exit_code == 0
    assert db.get(("word", "definition")) == "new"


def fill(shop, customer):
    orders.put_many(shop, [Order(number, customer) for number in range(COMMIT_KEYS)])


def without_end(file):
    cut = file.with_suffix(".cut")
    cut.write_text("".join(file.read_text().splitlines(keepends=True)[:-2]))
    return cut


def test_table_of_a_broken_import_refuses_programs(db, url, tmp_path):
    """Later changes don't complete the table. The whole export does."""
    shop, first, rest = db / "shop", tmp_path / "first", tmp_path / "rest"
    source, target = (("--url", url, "--subspace", name) for name in ("shop", "copy"))
    orders.prepare(shop)
    fill(shop, "ana")
    assert run("export", first, *source).exit_code == 0
    orders.put(shop, Order(1, "bo"))
    assert run("export", rest, *source, "--changes-since", first).exit_code == 0

    assert piped(without_end(first), *target).returncode == 1
    assert run("import", rest, *target).exit_code == 0
    for use in (orders.prepare, by_customer.page, lambda copy: orders.put(copy, Order(1, "cy"))):
        with pytest.raises(kvorum.InvalidRequestError, match="an import has not ended"):
            use(db / "copy")

    assert run("import", first, *target, "--replace").exit_code == 0
    assert by_customer.count(db / "copy", "ana") == COMMIT_KEYS


def test_table_with_half_of_its_changes_refuses_programs_until_they_are_repeated(db, url, tmp_path):
    """The changes don't hold the definition."""
    shop, first, rest = db / "shop", tmp_path / "first", tmp_path / "rest"
    source, target = (("--url", url, "--subspace", name) for name in ("shop", "copy"))
    orders.prepare(shop)
    assert run("export", first, *source).exit_code == 0
    fill(shop, "ana")
    assert run("export", rest, *source, "--changes-since", first).exit_code == 0
    assert run("import", first, *target).exit_code == 0

    assert piped(without_end(rest), *target).returncode == 1
    with pytest.raises(kvorum.InvalidRequestError, match="an import of changes has not ended"):
        orders.prepare(db / "copy")

    assert run("import", rest, *target).exit_code == 0
    assert dict((db / "copy").items()) == dict(shop.items())
