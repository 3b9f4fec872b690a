"""``kvorum queue --celery``, on the keys of format 1."""

import json
import time
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

import kvorum
from kvorum.cli import queues
from kvorum.cli.commands import app
from tests.support.stored_celery import DIED, broker, stamp

pytestmark = pytest.mark.slow


@pytest.fixture
def db(tmp_path):
    with kvorum.connect(f"file:{tmp_path}/data?values=bytes") as found:
        yield found


@pytest.fixture
def run(db, tmp_path):
    """With the URL as Celery's settings have it."""

    def run(*arguments, code=0):
        done = CliRunner().invoke(app, ["queue", *arguments, "--celery", "--url", f"kvorum+file://{tmp_path}/data"])
        assert done.exit_code == code, done.output
        return json.loads(done.stdout) if "json" in arguments else done.output

    return run


def test_dead_letters_are_listed_returned_and_dropped(db, run, monkeypatch):
    """Also one whose entry is unreadable. A plain queue of the same name, and a queue of replies, are left out."""
    monkeypatch.setattr(queues, "PAGE", 2)
    at = time.time() - 1000
    db.set_many(broker("mail", at) | {("kvorum.celery", "aside", "mail", 3, stamp(9)): b"\x80\x04junk"})
    kvorum.Queue(db, "mail").put(b"plain")

    (row,) = run("list", "-o", "json")
    assert row.pop("oldest_s") >= 1000
    assert row == {"name": "mail", "waiting": 2, "delayed": None, "running": 1, "dead": 3, "done": None, "workers": 0}
    assert run("list").splitlines()[1].split()[:7] == ["mail", "2", "-", "1", "3", "-", "0"]
    first, second, junk = run("dead", "mail", "-o", "json")
    task = {"task": "shop.resize", "id": "task-5"}
    assert first == {"id": first["id"], "attempts": 5, "due_at": at, "error": DIED, "value": task}
    assert "unreadable" in junk["error"]

    assert "1 put back" in run("retry", "mail", first["id"], first["id"], "", "zz", second["id"][:-2], code=3)
    assert "2 deleted" in run("discard", "mail", "--all")
    assert [run("list", "-o", "json")[0][state] for state in ("waiting", "dead")] == [3, 0]
    assert [db.exists(("kvorum.celery", "body", body)) for body in ("b5", "b6")] == [True, False]


def test_a_later_format_is_left_alone(db, run):
    """The command says what to do, and changes nothing."""
    db.set_many(keys := broker("mail", 1) | {("kvorum.celery", "format"): b"2"})

    assert "upgrade kvorum" in run("discard", "mail", "--all", code=1)
    assert "it has 'mail'" in run("dead", "male", code=3)
    assert dict(db.items()) == keys


async def test_dead_letters_end_while_jobs_keep_dying():
    """A job dies before each page is read."""
    numbers = iter(range(10))

    async def dead(**_):
        return [SimpleNamespace(id=str(next(numbers)))]

    assert await queues._all_ids(SimpleNamespace(dead=dead)) == ["0"]
