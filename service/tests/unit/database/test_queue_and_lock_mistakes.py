"""``kvorum queue`` and ``kvorum lock`` name the cause of what went wrong."""

from __future__ import annotations

import pytest
from typer.testing import CliRunner

import kvorum
from kvorum.cli.commands import app
from tests.support.limits import _patient_client  # noqa: F401 - a fixture


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    return f"file:{tmp_path_factory.mktemp('mistakes')}"


@pytest.fixture(scope="module")
def db(url):
    with kvorum.connect(url) as db:
        yield db


@pytest.fixture
def run(url, db):
    return lambda *arguments: CliRunner().invoke(app, arguments, env={"KVORUM_URL": url})


def raised(problem, cause=None):
    try:
        raise problem from cause
    except type(problem) as caught:
        return caught


@pytest.mark.parametrize(
    ("error", "shown"),
    [
        (raised(ValueError("no address\n  see\tthe manual")), "ValueError: no address see the manual"),
        (raised(KeyError("tea"), raised(OSError("first"))), "KeyError: 'tea'"),
        (
            raised(ExceptionGroup("tasks", [raised(OSError("refused\nby it"))])),
            "ExceptionGroup: tasks (1 sub-exception) OSError: refused by it",
        ),
        (raised(ValueError("x" * 300)), "ValueError: " + "x" * 188 + "…"),
        ("given up\nby \x1bhand", "given up by hand"),
    ],
    ids=["lines", "chain", "group", "long", "text"],
)
def test_a_dead_letter_shows_its_exception(db, run, request, error, shown):
    """Its type and its message, however many lines that has."""
    with kvorum.Queue(db, request.node.name) as queue:
        job_id = queue.put(1)
        queue.fail(queue.take(), error, retry=False)
    assert run("queue", "dead", queue.name).stdout == f"{job_id}\t1\t1\t{shown}\n"


def test_dead_letters_beyond_the_limit_are_mentioned(db, run):
    """Only if there are any."""
    with kvorum.Queue(db, "many") as queue:
        for number in range(2):
            queue.put(number)
            queue.fail(queue.take(), "bad", retry=False)
    results = [run("queue", "dead", "many", "--limit", limit) for limit in "012"]
    assert [each.stdout.count("\n") for each in results] == [2, 1, 2]
    assert ["--limit 0" in each.stderr for each in results] == [False, True, False]


def test_a_misspelt_queue_is_answered_with_those_that_exist(db, run):
    """The exit code is that of a missing key."""
    kvorum.Queue(db, "mail").put(1)
    result = run("queue", "retry", "mial", "--all")
    assert result.exit_code == 3
    assert "no queue 'mial' at this URL; it has 'mail'" in result.stderr


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        (["a", "echo", "--wait", "3"], "write -- before the command"),
        (["a", "ls", "-d"], "write -- before the command"),
        (["--", "nice", "true"], "write one name"),
        (["a", "echo", "--", "true"], "write one name"),
        (["", "--", "true"], "write one name"),
        (["a", "--url", "memory:", "--", "true"], "keeps nobody out"),
    ],
)
def test_lock_refuses_a_line_that_would_not_do_what_it_seems_to(run, line, advice):
    """No word of the command becomes an option or the name, an unset variable is no name, and memory is not shared."""
    result = run("lock", *line)
    assert result.exit_code == 2
    assert advice in result.stderr


def test_lock_has_help_without_dashes(run):
    """Asking for it is no mistake."""
    result = run("lock", "-h")
    assert result.exit_code == 0
    assert "KVORUM_LOCK_TOKEN" in result.stdout
