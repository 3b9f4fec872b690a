"""
Runs a node as a process: logging, uvloop, signals, and one way to end after a fatal error.

A failed fsync, a broken invariant or an uncaught exception ends the process at once, with a message that says why. The
log on disk is intact, and the other nodes go on.
"""

from __future__ import annotations

import asyncio
import contextlib
import faulthandler
import gc
import os
import signal
import sys
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import structlog
import uvloop

import kvorum
from kvorum.app._heap import Heap
from kvorum.app.signals import LOOK_S, take_signals
from kvorum.app.space import open_node
from kvorum.core.errors import KvorumError, StartupError
from kvorum.core.exit_codes import ExitCode
from kvorum.integrity.damage import with_advice
from kvorum.observe.logging import configure_logging, stop_logging
from kvorum.status.advice import advise_for_place, advise_on_fatal_damage
from kvorum.storage.ownership import hand_over_to_parent, make_directories
from kvorum.storage.pin import explained

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kvorum.app.node import Node
    from kvorum.config.settings import Settings
    from kvorum.observe.http import Pages

SWITCH_INTERVAL_S: Final = 0.0005
"""With CPython's default of 5 ms, a busy event loop would delay the report of a finished fsync by that long."""

GC_THRESHOLD: Final = (5_000, 1, 400)
"""
With the default of 700 the collector would run hundreds of times a second. A far higher number costs memory: libraries
leave reference cycles after malformed requests, and these hold the bytes that were received.

Under writes, the middle generation fills with the log's cached entries. With the default of 10, its collection would
stop the loop for 10 to 30 ms.
"""

log = structlog.get_logger("kvorum.app")


def die(settings: Settings, error: BaseException) -> None:
    """End this process now, from any thread; never returns."""
    expected = isinstance(error, StartupError)
    reason = advise_for_place(str(error), settings.pod, settings.node_id)
    if expected:
        print(f"kvorum: {reason}", file=sys.stderr)
    elif isinstance(error, KvorumError):
        log.critical("this node stops", reason=reason)
    else:
        log.critical("this node stops: a defect", error=explained(repr(error)), exc_info=error)
    stop_logging()
    sys.stderr.flush()
    os._exit(ExitCode.FAILED if expected else ExitCode.NODE_STOPPED)


def _unhandled(end: Callable[[BaseException], None], _: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    end(context.get("exception") or RuntimeError(str(context.get("message"))))


def _begin_log(settings: Settings) -> None:
    """Root gives the log files away like the data, or the node's own user could not start it again."""
    if settings.log_directory is not None:
        with contextlib.suppress(OSError):  # `configure_logging` explains it
            make_directories(settings.log_directory)
    configure_logging(settings.logging.log_level, settings.log_directory, hand_over_to_parent)


def _watch_signals(stop: asyncio.Event, opened: Callable[[], Node | None]) -> None:
    """Read the certificates again after a hook's signal, and stop once the terminal has closed."""
    signals, node = take_signals(), opened()
    names = signals.look()
    if signals.is_hung_up:
        log.info("the terminal has closed", signal="SIGHUP")
        stop.set()
        return
    for name in names:
        log.info("the node goes on after a signal", signal=name)
    if names and node is not None and node.encryption is not None:
        node.encryption.credentials.refresh(always=True)
    asyncio.get_running_loop().call_later(LOOK_S, _watch_signals, stop, opened)


async def _live(settings: Settings, warnings: Sequence[str], pages: Callable[[Node], Pages] | None) -> None:
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(partial(_unhandled, partial(die, settings)))
    for warning in warnings:
        log.warning("configuration", note=warning)
    log.info(
        "starting",
        version=kvorum.__version__,
        node_id=settings.node_id,
        client_port=settings.client_port,
        peer_port=settings.peer_port,
        http_port=settings.http_port,
        data_directory=str(settings.data_directory.absolute()),
    )
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    trimming = asyncio.create_task(Heap().keep_trimmed())
    node: Node | None = None
    _watch_signals(stop, lambda: node)
    while not stop.is_set() and (node := await open_node(settings, partial(die, settings), stop)):
        loop.set_exception_handler(partial(_unhandled, node.end))
        await _serve(node, stop, pages)
        loop.set_exception_handler(partial(_unhandled, partial(die, settings)))
    trimming.cancel()
    log.info("stopped", node_id=settings.node_id)


async def _serve(node: Node, stop: asyncio.Event, pages: Callable[[Node], Pages] | None) -> None:
    """Run a node until it is told to stop, or has discarded its data."""
    await node.start(pages=None if pages is None else pages(node))
    gc.collect()
    gc.freeze()
    gc.set_threshold(*GC_THRESHOLD)
    log.info("started", node_id=node.settings.node_id)
    ends = [asyncio.create_task(event.wait()) for event in (stop, node.discarded)]
    await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
    for end in ends:
        end.cancel()
    log.info("stopping", node_id=node.settings.node_id)
    await node.stop()
    if not stop.is_set():
        gc.unfreeze()  # the next node collects this one


def run(settings: Settings, warnings: Sequence[str] = (), pages: Callable[[Node], Pages] | None = None) -> int:
    """
    Run a node until SIGTERM or SIGINT; ``pages`` gives what else its HTTP port serves.

    Returns:
        The exit code: 0 after a clean stop, 1 if it could not start (the reason is on stderr).
    """
    if not __debug__:
        print("kvorum: python -O removes assertions that keep data safe; start without it", file=sys.stderr)
        return ExitCode.FAILED
    try:
        _begin_log(settings)
        faulthandler.enable(2)  # else a crash in C code would leave no word
        sys.setswitchinterval(SWITCH_INTERVAL_S)
        uvloop.run(_live(settings, warnings, pages))
    except Exception as error:
        advised = with_advice(error, advise_on_fatal_damage(settings.pod, settings.node_id))
        if not isinstance(advised, KvorumError):
            raise
        print(f"kvorum: {advise_for_place(str(advised), settings.pod, settings.node_id)}", file=sys.stderr)
        return ExitCode.FAILED
    finally:
        stop_logging()
    return 0
