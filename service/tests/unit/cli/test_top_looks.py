"""How `kvorum top` goes on while nodes die and return."""

import io

import pytest
from rich.console import Console

from kvorum.cli import top
from kvorum.cli.target import Target
from kvorum.console import load
from kvorum.thrift.load.tables import Look
from kvorum_client import PermissionDeniedError, UnavailableError


async def test_members_that_have_answered_are_asked_beside_the_given_one(monkeypatch):
    """The address of one that has not may lead to another cluster."""
    asked = []

    async def ask(_connect, given, *_, **__):
        asked.append(set(given))
        return [load.Report("a:1", 0, {}), load.Report("b:1", 1, {}), load.Report("c:1", 2, UnavailableError("down"))]

    monkeypatch.setattr(load, "ask", ask)

    async with top._looking(Target("a:1"), b"") as again:
        await again()

    assert asked == [{"a:1"}, {"a:1", "b:1"}]


async def test_terminal_shows_no_table_of_no_time(monkeypatch):
    """The only node has returned, and begins its look anew."""
    nothing = Look(b"", 0.0, 0.0).shown() | {"seconds": 0.0, "applying_s": 0.0}
    screen, answers = io.StringIO(), [[load.Report("a:1", 0, nothing)]]
    monkeypatch.setattr(top, "console", lambda: Console(file=screen))
    monkeypatch.setattr(load, "PAUSE_S", 0)

    async def ask():
        if answers:
            return answers.pop()
        text = "the end"
        raise PermissionDeniedError(text)

    with pytest.raises(PermissionDeniedError):
        await top._show_live(ask, b"", top._View(top.By.CLIENT, top.Sort.TIME, b""))

    assert screen.getvalue().strip() == "measuring..."
