"""Where a task stood when it was stopped, or its process crashed."""

from __future__ import annotations

import re
import traceback
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from kvorum_client.tasks._stored.records import Stack

_CALLER: Final = str(Path(__file__).with_name("running.py"))
"""The frames up to the last one of this file are the worker's."""


def of_exception(problem: BaseException) -> Stack:
    """Return the stack of a task or a hook from what it raised, as an async task does when it is cancelled."""
    walk = traceback.walk_tb(problem.__traceback__)
    return _of_task([(frame.f_code.co_filename, line, frame.f_code.co_name) for frame, line in walk])


def of_dump(dump: bytes) -> Stack:
    """Return the stack in a dump of `faulthandler`: of the thread that ran a task, else of the signalled one."""
    threads = []
    for text in dump.decode("unicode_escape", "replace").split("\n\n"):
        found = re.findall(r'(?m)^  File "(.*)", line (\d+) in (.*)$', text)
        frames = [(file, int(line), name) for file, line, name in reversed(found)]
        threads.append((any(file == _CALLER for file, _, _ in frames), "Current thread" in text, frames))
    return _of_task(max(threads)[2])


def _of_task(frames: list[tuple[str, int, str]]) -> Stack:
    begin = max((at + 1 for at, (file, _, _) in enumerate(frames) if file == _CALLER), default=0)
    return tuple(frames[begin:])
