"""Log lines reach their sinks, and never hold up the one who logs."""

from __future__ import annotations

import contextlib
import json
import logging
import os
import sys
import threading
from types import SimpleNamespace
from typing import TYPE_CHECKING

import pytest
import structlog

from kvorum.core.errors import StartupError
from kvorum.observe.logging import _running, configure_logging, stop_logging
from tests.support.waiting import PATIENCE_S, until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture(autouse=True)
def _leave_no_trace(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr("kvorum.observe.logging.CLOSE_S", PATIENCE_S)
    root = logging.getLogger()
    handlers, level = list(root.handlers), root.level
    yield
    stop_logging()
    structlog.reset_defaults()
    root.handlers[:] = handlers
    root.setLevel(level)


class HeldStream:
    """Standard error whose reader has stopped until it is let go."""

    def __init__(self) -> None:
        self.entered = threading.Event()
        self.released = threading.Event()
        self.text = ""

    def write(self, text: str, /) -> None:
        self.entered.set()
        assert self.released.wait(120)
        self.text += text

    def flush(self) -> None:
        pass

    def isatty(self) -> bool:
        return False


def test_configure_logging_writes_json_lines_to_the_file(tmp_path: Path) -> None:
    """A line in the file is JSON with time, level, event and the bound fields; the directory is made."""
    configure_logging("info", tmp_path / "deep" / "logs")

    structlog.get_logger("kvorum.app").bind(node_id=3).info("leader elected", term=7, key=b"k")
    structlog.get_logger().debug("not this")
    stop_logging()

    (line,) = (tmp_path / "deep" / "logs" / "kvorum.log").read_text().splitlines()
    record = json.loads(line)
    assert list(record)[:3] == ["timestamp", "level", "event"]
    assert record["timestamp"].endswith("Z")
    assert (record["level"], record["event"], record["term"], record["node_id"]) == ("info", "leader elected", 7, 3)
    assert record["key"] == "b'k'"


def test_configure_logging_writes_to_stderr(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Standard error gets JSON, and a terminal gets text."""
    configure_logging("info", None)
    structlog.get_logger().warning("slow disk", ms=12)
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    configure_logging("info", None)
    structlog.get_logger().warning("slow disk", ms=13)
    stop_logging()

    first, second = capsys.readouterr().err.splitlines()
    assert json.loads(first)["ms"] == 12
    assert "slow disk" in second
    assert not second.startswith("{")


def test_configure_logging_adopts_lines_of_libraries(tmp_path: Path) -> None:
    """Warnings and tracebacks of libraries come in the same form; their chatter does not come at all."""
    configure_logging("debug", tmp_path)

    try:
        msg = "boom"
        raise RuntimeError(msg)
    except RuntimeError:
        logging.getLogger("asyncio").exception("task failed")
    logging.getLogger("asyncio").info("chatter")
    logging.getLogger("kvorum.http").info("chatter")
    stop_logging()

    (line,) = (tmp_path / "kvorum.log").read_text().splitlines()
    record = json.loads(line)
    assert (record["level"], record["logger"], record["event"]) == ("error", "asyncio", "task failed")
    assert "RuntimeError: boom" in record["exception"]


def test_configure_logging_directory_that_cannot_be_made_is_named(tmp_path: Path) -> None:
    """A file where the directory should be is one clear error."""
    (tmp_path / "logs").write_text("")

    with pytest.raises(StartupError, match="logs.*--log-dir"):
        configure_logging("info", tmp_path / "logs")


def test_logging_bug_076_stopped_reader_drops_and_counts(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """A reader that has stopped costs lines, counted and reported later; neither the logger nor the file waits."""
    stream = HeldStream()
    monkeypatch.setattr(sys, "stderr", stream)
    monkeypatch.setattr("kvorum.observe.logging.LINES_MAX", 5)
    configure_logging("info", None)
    log = structlog.get_logger()
    log.info("first")
    assert stream.entered.wait(120)
    for number in range(100):
        log.info(str(number))

    stream.released.set()
    until(lambda: '"4"' in stream.text)
    log.info("last")
    stop_logging()

    events = [json.loads(line)["event"] for line in stream.text.splitlines()]
    assert events == ["first", "0", "1", "2", "3", "4", "95 log lines were dropped", "last"]


def test_logging_ends_although_nobody_reads(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """A process that ends does not wait for its reader, and its file is complete."""
    stream = HeldStream()
    monkeypatch.setattr(sys, "stderr", stream)
    monkeypatch.setattr("kvorum.observe.logging.CLOSE_S", 0.1)
    monkeypatch.setattr("kvorum.observe.logging.LINES_MAX", 5)
    configure_logging("info", tmp_path)
    for number in range(10):
        structlog.get_logger().info(str(number))
        until(lambda number=number: (tmp_path / "kvorum.log").read_text().count("\n") > number)
    handlers = [handler for _, writer in _running for handler in writer.handlers]
    stop_logging()
    stream.released.set()
    for handler in handlers:  # on a busy machine, the file's writer is given up too
        handler.close()

    assert len((tmp_path / "kvorum.log").read_text().splitlines()) == 10


def test_logging_survives_a_stream_that_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    """A stream that breaks for a while costs its lines, not the thread."""
    read_end, write_end = os.pipe()
    os.close(read_end)
    with os.fdopen(write_end, "w") as pipe:
        monkeypatch.setattr(sys, "stderr", pipe)
        others = threading.enumerate()  # the writer of an earlier test may still be ending
        configure_logging("info", None)
        structlog.get_logger().info("lost")
        (writer,) = [thread for thread in threading.enumerate() if "_monitor" in thread.name and thread not in others]
        structlog.get_logger().info("lost too")
        writer.join(0.05)
        assert writer.is_alive()
        stop_logging()
        with contextlib.suppress(BrokenPipeError):
            pipe.close()


@pytest.mark.parametrize("on_small_volume", [False, True])
def test_logging_sets_a_full_file_aside(on_small_volume, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A log never takes more than twice its bound; a restart appends."""
    if on_small_volume:
        monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(total=128 * 300))
    else:
        monkeypatch.setattr("kvorum.observe.logging.FILE_BYTES_MAX", 300)
    for number in range(20):
        configure_logging("info", tmp_path)
        structlog.get_logger().info(f"line {number:03}")
        stop_logging()

    assert sorted(entry.name for entry in tmp_path.iterdir()) == ["kvorum.1.log", "kvorum.log"]
    assert all(100 < entry.stat().st_size <= 300 for entry in tmp_path.iterdir())
    assert "line 019" in (tmp_path / "kvorum.log").read_text()
