"""A transaction's function that runs again gets the same items from its arguments, or does not commit."""

import contextlib
import csv
import io
import itertools
import os
import sqlite3
import tarfile
import tempfile
from unittest import mock

import pytest

import kvorum

LINES = ["a\n", "b\n", "c\n"]


@pytest.fixture
def db():
    with kvorum.connect("memory:") as opened:
        yield opened


@pytest.fixture
def sql():
    with contextlib.closing(sqlite3.connect(":memory:")) as opened:
        yield opened


def twice(db, read):
    """A function that stores what ``read`` makes of its argument, and whose first run conflicts."""

    @kvorum.transactional
    def load(tr, rows):
        if tr.get("rival") is None:
            db.set("rival", 1)
        tr.set("loaded", read(rows))

    return load


class Pages:
    def __init__(self):
        self.left = LINES.copy()

    def __iter__(self):
        return self

    def __next__(self):
        if not self.left:
            raise StopIteration
        return self.left.pop(0)


SOURCES = {
    "generator": lambda: (line for line in LINES),
    "map": lambda: map(str, LINES),
    "own class": Pages,
    "StringIO": lambda: io.StringIO("".join(LINES)),
}
CALLS = {
    "by position": lambda db, load, rows: load(db, rows),
    "by name": lambda db, load, rows: load(rows=rows, tr=db),
    "joined": lambda db, load, rows: db.run(lambda tr: load(tr, rows)),
    "passed on": lambda db, load, rows: kvorum.transactional(load)(db, rows),
}


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
@pytest.mark.parametrize("source", SOURCES.values(), ids=SOURCES)
def test_each_run_sees_all_items(db, source, call):
    """The first run has read them all."""
    call(db, twice(db, list), source())
    assert db.get("loaded") == LINES


def test_iterator_that_begins_anew_for_each_loop(db):
    """Only ``__iter__`` gives it its items."""

    class Lines(Pages):
        def __init__(self):
            pass

        def __iter__(self):
            super().__init__()
            return self

    twice(db, lambda rows: [[*rows], [*rows]])(db, Lines())
    assert db.get("loaded") == [LINES, LINES]


def test_method_of_an_iterator_runs_again_on_its_own_object(db):
    """The iterator gets its items from a transaction, which calls another of its methods."""

    class Tickets:
        def __next__(self):
            return self.take(db)

        def key(self):
            return "ticket"

        @kvorum.transactional
        def take(self, tr):
            if (number := tr.get(self.key())) is None:
                db.set("ticket", 7)
            tr.increment("ticket")
            return number, self is tickets

    tickets = Tickets()
    assert next(tickets) == (7, True)


def test_what_no_stand_in_can_replace_serves_one_run(db):
    """An iterator that can look ahead, and a member of an archive that cannot seek."""

    class Peekable(Pages):
        def __bool__(self):
            return bool(self.left)

    def until_empty(rows):
        return [next(rows) for _ in range(9) if rows]

    with tarfile.open(fileobj=(packed := io.BytesIO()), mode="w") as archive:
        archive.addfile(tarfile.TarInfo("empty"))
    packed.seek(0)
    with tarfile.open(fileobj=packed, mode="r|") as archive:
        for read, rows in (until_empty, Peekable()), (list, archive.extractfile(archive.next())):
            db.delete("rival")
            with pytest.raises(RuntimeError, match="argument rows is used up"):
                twice(db, read)(db, rows)


class UploadedFile:
    """The shape of Django's and Starlette's uploads."""

    def __init__(self, file):
        self.file, self.read = file, file.read

    def seek(self, offset):
        self.file.seek(offset)


class FileStorage:
    """The shape of Flask's uploads."""

    def __init__(self, stream):
        self.stream = stream

    def __getattr__(self, name):
        return getattr(self.stream, name)


@pytest.mark.parametrize("upload", [UploadedFile, FileStorage])
def test_upload_is_read_again(db, upload):
    """A large upload wraps a temporary file, which is a wrapper itself."""
    with tempfile.NamedTemporaryFile("w+") as file:
        file.write("tea")
        file.seek(0)
        twice(db, lambda given: given.read())(db, upload(file))
    assert db.get("loaded") == "tea"


def test_endless_counter_gives_up_only_what_is_taken(db):
    """The second run takes one more than the first."""
    counter, sizes = itertools.count(), iter([2, 3])
    twice(db, lambda ids: [*itertools.islice(ids, next(sizes))])(db, counter)
    assert (db.get("loaded"), next(counter)) == ([0, 1, 2], 3)


def test_reader_keeps_its_class_and_its_attributes(db):
    """The function may also set one."""

    def read(rows):
        rows.fieldnames = [name.lower() for name in rows.fieldnames]
        return [isinstance(rows, csv.DictReader), *rows]

    twice(db, read)(db, csv.DictReader(["SKU", "tea"]))
    assert db.get("loaded") == [True, {"sku": "tea"}]


@pytest.mark.parametrize("opened", [tempfile.TemporaryFile, tempfile.NamedTemporaryFile])
def test_file_is_read_again_from_where_it_stood(db, opened):
    """The function gets the file itself."""
    with opened("w+") as file:
        file.writelines(LINES)
        file.seek(2)
        twice(db, lambda given: [given is file, given.read()])(db, file)
    assert db.get("loaded") == [True, "b\nc\n"]


def test_what_gives_no_items_is_left_alone(db, tmp_path):
    """Each of these is written to by both runs."""
    with (tmp_path / "log").open("w") as log:
        for out in log, (buffer := io.StringIO()), (mocked := mock.MagicMock()):
            db.delete("rival")
            twice(db, lambda given: bool(given.write("x")))(db, out)
    assert ((tmp_path / "log").read_text(), buffer.getvalue(), mocked.write.call_count) == ("xx", "xx", 2)


@pytest.mark.parametrize("earlier", ["", "select 0"])
def test_cursor_runs_its_query_in_each_run(db, sql, earlier):
    """The cursor may be new, or have served another query."""

    def read(cursor):
        cursor.execute("values (1), (2)")
        return [next(cursor), *cursor.fetchall()]

    twice(db, read)(db, sql.execute(earlier))
    assert db.get("loaded") == [[1], [2]]


def test_rows_of_a_cursor_are_repeated(db, sql):
    """The query was run before the call."""
    twice(db, list)(db, sql.execute("values (1), (2)"))
    assert db.get("loaded") == [[1], [2]]


def test_items_that_cannot_be_repeated_commit_nothing(db, sql):
    """The error names the argument."""

    def until_error(rows):
        with contextlib.suppress(ValueError):
            return [*rows]
        return []

    reading, writing = os.pipe()
    os.close(writing)
    with os.fdopen(reading) as pipe:
        for read, rows in [
            (list, pipe),
            (lambda cursor: cursor.fetchall(), sql.execute("select 1")),
            (lambda groups: [[*group] for _, group in groups], itertools.groupby("aab")),
            (until_error, (int(each) for each in "1x2")),
            (lambda file: [file.read(), file.close()], io.StringIO("a")),
        ]:
            db.delete("rival")
            with pytest.raises(RuntimeError, match="argument rows is used up"):
                twice(db, read)(db, rows)
    assert db.get("loaded") is None


async def test_async_function_gets_an_iterator_again_but_no_async_generator():
    """An argument without a name is counted."""

    async def lines():
        for line in LINES:
            yield line

    @kvorum.transactional
    async def load(tr, *sources):
        if await tr.get("rival") is None:
            await db.set("rival", 1)
        tr.set("loaded", [line async for line in sources[0]] if len(sources) == 1 else [*sources[1]])

    async with kvorum.connect_async("memory:") as db:
        with pytest.raises(RuntimeError, match="argument number 2 is used up"):
            await load(db, lines())
        await db.delete("rival")
        await load(db, None, iter(LINES))
        assert await db.get("loaded") == LINES


def test_calls_of_a_transaction_get_their_iterators_again(db):
    """The function has no decorator, and finds the iterators in its closure."""
    db.set("old", 1)
    pairs, read, deleted = iter([("new", 2)]), iter(["new"]), iter(["old"])

    def body(tr):
        if tr.get("rival") is None:
            db.set("rival", 1)
        tr.set_many(pairs)
        tr.delete_many(deleted)
        return tr.get_many(read)

    assert (db.run(body), db.get_many(["new", "old"])) == ([2], [2, None])
