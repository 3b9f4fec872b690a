"""
Sets up the log: structured lines to standard error and to a file, each written by a thread of its own.

The event loop only formats a line and queues it. If nobody reads standard error, or a disk hangs, lines are dropped and
counted, and heartbeats go on: etcd has lost leaders to a slow log. Other modules call ``structlog.get_logger()``.
"""

from __future__ import annotations

import contextlib
import logging
import os
import queue
import shutil
import sys
import threading
from logging.handlers import QueueHandler, QueueListener, RotatingFileHandler
from typing import TYPE_CHECKING, Any, Final, cast

import structlog

from kvorum.core.errors import StartupError

if TYPE_CHECKING:
    from collections.abc import Callable
    from io import TextIOWrapper
    from pathlib import Path

    from structlog.typing import EventDict, Processor

LINES_MAX: Final = 10_000
"""Lines that may wait for each thread: some megabytes, and more than a healthy node writes in an hour."""

FILE_BYTES_MAX: Final = 64 * 1024 * 1024
"""A log file of this size is renamed to ``kvorum.1.log``; one such file is kept."""
VOLUME_PARTS: Final = 128
"""On a small volume, a log file has at most one part in this many: the data may be on the same volume."""

CLOSE_S: Final = 1.0
_LEVELS: Final = {"debug": logging.DEBUG, "info": logging.INFO, "warning": logging.WARNING, "error": logging.ERROR}
_OWN: Final = "kvorum.structlog"
"""The standard logger that takes all lines of structlog; other loggers belong to libraries."""

_running: Final[list[tuple[QueueHandler, _Writer]]] = []


class _Queue(QueueHandler):
    """Queues lines without waiting. If the queue is full it drops them, and says later how many."""

    _dropped = 0

    def enqueue(self, record: logging.LogRecord) -> None:
        try:
            if self._dropped:
                text = "%d log lines were dropped"
                lost = logging.LogRecord(_OWN, logging.WARNING, "", 0, text, (self._dropped,), None)
                self.queue.put_nowait(self.prepare(lost))
                self._dropped = 0
            self.queue.put_nowait(record)
        except queue.Full:
            self._dropped += 1


class _Writer(QueueListener):
    """The thread that writes queued lines."""

    def enqueue_sentinel(self) -> None:
        """Wait until there is room for it; the base class would fail."""
        cast("queue.Queue[object]", self.queue).put(None)

    def close(self) -> None:
        """Write what is queued; give up after `CLOSE_S`."""
        stopping = threading.Thread(target=self.stop, daemon=True)
        stopping.start()
        stopping.join(CLOSE_S)
        if not stopping.is_alive():
            for handler in self.handlers:
                handler.close()


def configure_logging(level: str, log_dir: Path | None, on_open: Callable[[Path], None] = lambda _: None) -> None:
    """
    Send the log of this process to standard error, and to ``kvorum.log`` in a directory if one is given.

    The file holds JSON lines, and so does standard error unless it is a terminal.

    Args:
        level: debug, info, warning or error. Of libraries, only warnings and errors are logged.
        log_dir: Created if missing; None for no file.
        on_open: Called with the file whenever it is opened, also after a rotation.

    Raises:
        StartupError: The directory or the file cannot be created.
    """
    is_terminal = sys.stderr.isatty()
    console = structlog.dev.ConsoleRenderer(colors=is_terminal, exception_formatter=structlog.dev.plain_traceback)
    targets: list[tuple[logging.Handler, list[Processor]]] = [
        (logging.StreamHandler(sys.stderr), [console] if is_terminal else _JSON)
    ]
    if log_dir is not None:
        targets.append((_open_file(log_dir / "kvorum.log", on_open), _JSON))
    stop_logging()
    logging.raiseExceptions = False  # a full disk or a closed pipe must not cause further output
    root, number = logging.getLogger(), _LEVELS[level]
    root.setLevel(max(number, logging.WARNING))
    logging.getLogger(_OWN).setLevel(number)
    for target, renderers in targets:
        lines = _Queue(queue.Queue(LINES_MAX))
        lines.setFormatter(
            structlog.stdlib.ProcessorFormatter(
                processors=[structlog.stdlib.ProcessorFormatter.remove_processors_meta, *renderers],
                foreign_pre_chain=[structlog.stdlib.add_logger_name, *_COMMON],
            )
        )
        writer = _Writer(lines.queue, target)
        writer.start()
        root.addHandler(lines)
        _running.append((lines, writer))
    structlog.configure(
        processors=[*_COMMON, structlog.stdlib.ProcessorFormatter.wrap_for_formatter],
        wrapper_class=structlog.make_filtering_bound_logger(number),
        logger_factory=lambda *_: logging.getLogger(_OWN),
        cache_logger_on_first_use=True,
    )


def stop_logging() -> None:
    """Write queued lines, for a limited time, and end the threads."""
    while _running:
        lines, writer = _running.pop()
        logging.getLogger().removeHandler(lines)
        writer.close()


class _File(RotatingFileHandler):
    def __init__(self, path: Path, on_open: Callable[[Path], None]) -> None:
        self._on_open: Callable[[], None] = lambda: on_open(path)
        self._path = path.absolute()
        size = min(FILE_BYTES_MAX, shutil.disk_usage(path.parent).total // VOLUME_PARTS or FILE_BYTES_MAX)
        super().__init__(path, maxBytes=size, backupCount=1, encoding="utf-8", errors="backslashreplace")

    def emit(self, record: logging.LogRecord) -> None:
        """Begin a new file if logrotate has moved this one. If that fails, the moved file gets the line."""
        with contextlib.suppress(OSError):
            if self.stream is not None and not self._is_in_place(self.stream):
                moved, self.stream = self.stream, self._open()
                moved.close()
        super().emit(record)

    def _is_in_place(self, file: TextIOWrapper) -> bool:
        try:
            return os.path.samestat(os.fstat(file.fileno()), self._path.stat())
        except FileNotFoundError:
            return False

    def _open(self) -> TextIOWrapper:
        file = super()._open()
        self._on_open()
        return file


def _open_file(path: Path, on_open: Callable[[Path], None]) -> logging.Handler:
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        file = _File(path, on_open)
    except OSError as error:
        msg = f"cannot write the log file {path}: {error.strerror}; give another directory with --log-dir"
        if isinstance(error, PermissionError):
            msg += f", or give this one to user {os.geteuid()} with chown -R"
        raise StartupError(msg) from error
    file.namer = lambda _: str(path.with_suffix(".1.log"))
    return file


def _in_order(_logger: Any, _method: str, event: EventDict) -> EventDict:
    """Put the fields first that every line has."""
    return {name: event.pop(name) for name in ("timestamp", "level", "event")} | dict(event)


_COMMON: Final[list[Processor]] = [
    structlog.processors.TimeStamper(fmt="iso", utc=True),
    structlog.processors.add_log_level,
    structlog.processors.format_exc_info,
]
_JSON: Final[list[Processor]] = [_in_order, structlog.processors.JSONRenderer(default=repr)]
