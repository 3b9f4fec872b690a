"""An export reads each key once. An import parses each line once, and reads a file on while a commit is under way."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import tempfile
import threading

import pytest
from typer.testing import CliRunner

import kvorum
from kvorum.cli.commands import app
from kvorum.cli.imports import _meanwhile
from kvorum.export import batches, lines
from kvorum.thrift.adapter.batches import GetManyCall


def run(*arguments):
    return CliRunner().invoke(app, [*map(str, arguments)])


def spy_on(monkeypatch, owner, name):
    calls, real = [], getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *arguments: calls.append(arguments) or real(*arguments))
    return calls


@pytest.mark.slow
def test_export_gets_lifetimes_with_its_pages(tmp_path, monkeypatch):
    """It asks for no key again."""
    url = f"file:{tmp_path}/db"
    with kvorum.connect(url) as db:
        db.set("lasting", 1)
        db.set("passing", 2, ttl=3600)
        asked = spy_on(monkeypatch, GetManyCall, "handle")
        _, lasting, passing, _ = run("export", "--url", url).stdout.splitlines()
    assert (lasting, 0 < json.loads(passing)["ttl"] < 7200) == ('{"key":"lasting","value":1}', True)
    assert asked == []


@pytest.mark.slow
@pytest.mark.parametrize(("spool", "parses"), [("fits", 1), ("small", 2), ("full", 2), ("missing", 2)])
def test_import_parses_again_only_without_room_for_its_spool(spool, parses, tmp_path, monkeypatch):
    """Either way the last line of a key wins, and a bad last line keeps all lines out."""
    url, file = f"file:{tmp_path}/db", tmp_path / "lines"
    text = "".join(json.dumps({"key": n % 4, "value": n}) + "\n" for n in range(20))
    monkeypatch.setattr(batches, "COMMIT_KEYS", 3)
    with kvorum.connect(url) as db:
        if spool == "small":
            monkeypatch.setattr(batches, "SPOOL_BYTES_MAX", 300)
        elif spool != "fits":
            path = "/dev/full" if spool == "full" else tmp_path / "missing" / "file"
            monkeypatch.setattr(tempfile, "TemporaryFile", lambda **_: open(path, "w+b"))  # noqa: PTH123, SIM115
        file.write_text(text + "{")
        assert (run("import", file, "--url", url).exit_code, db.count()) == (1, 0)
        file.write_text(text)
        parsed = spy_on(monkeypatch, lines, "_object")
        assert run("import", file, "--url", url).exit_code == 0
        assert (dict(db.items()), len(parsed)) == ({0: 16, 1: 17, 2: 18, 3: 19}, 20 * parses)


@pytest.mark.slow
def test_bad_line_of_a_pipe_comes_after_the_commits_before_it(tmp_path):
    """So the error says how many keys were written."""
    url = f"file:{tmp_path}/db"
    line = [sys.executable, "-m", "kvorum", "import", "-", "--url", url]
    text = "".join(json.dumps({"key": n, "value": n}) + "\n" for n in range(2001)) + "{"
    with kvorum.connect(url) as db:
        result = subprocess.run(line, input=text, text=True, capture_output=True, check=False)
        assert (result.returncode, "2,000 keys were imported" in result.stderr, db.count()) == (1, True, 2000)


@pytest.mark.slow
def test_failed_commit_ends_an_import_whose_pipe_stays_open(tmp_path):
    """The writer of the pipe may have nothing more to say for hours."""
    line = [sys.executable, "-m", "kvorum", "import", "-", "--url", f"file:{tmp_path}/db"]
    keys = ["k" * 20_000, *range(batches.COMMIT_KEYS)]
    with subprocess.Popen(line, stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as importing:
        importing.stdin.write("".join(json.dumps({"key": key, "value": 1}) + "\n" for key in keys))
        importing.stdin.flush()
        try:
            assert importing.wait(120) == 1
        finally:
            importing.kill()
        assert "line 1: " in importing.stderr.read()


@pytest.mark.slow
def test_import_without_a_terminal_loads_neither_backups_nor_a_progress_bar():
    """They would take as long as thousands of keys."""
    program = """
import sys
from kvorum.cli.imports import progress
with progress("importing") as advanced:
    advanced(1)
print({"kvorum.backup", "rich.progress"} & {*sys.modules})
"""
    assert subprocess.run([sys.executable, "-c", program], capture_output=True, check=True).stdout == b"set()\n"


def test_commit_goes_on_while_the_input_blocks_and_an_interrupt_cancels_it():
    """Otherwise a slow disk would let the commit time out, and Ctrl-C would wait for a cluster that is down."""
    has_begun, ends = threading.Event(), []

    async def commit():
        try:
            await asyncio.sleep(0.01)
            has_begun.set()
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            ends.append("cancelled")
            raise

    def block():
        assert has_begun.wait(60)
        raise KeyboardInterrupt

    with asyncio.Runner() as runner:
        with pytest.raises(KeyboardInterrupt), _meanwhile(runner, commit()):
            block()
        assert ends == ["cancelled"]
