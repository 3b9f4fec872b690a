"""Gives each run of a transaction's function the same items from an iterator or a file among its arguments."""

from __future__ import annotations

import contextlib
import functools
import io
from collections import deque
from itertools import groupby
from typing import Any, Final, cast

_WRAPPERS: Final = ("_TemporaryFileWrapper", "FileStorage")
"""The classes of `tempfile.NamedTemporaryFile` and of Flask's uploads have ``seek`` only by way of ``__getattr__``."""
_BEYOND_STAND_IN: Final = ("__len__", "__bool__", "__getitem__", "__enter__")
"""The special methods that a stand-in lacks."""
_END: Final = object()
"""Among the taken items: the iterator has ended here."""


@functools.lru_cache
def is_consumable(kind: type) -> bool:
    """Whether reading may use up the objects of a class."""
    return any(hasattr(kind, name) for name in ("__next__", "__anext__", "seek")) or kind.__name__ in _WRAPPERS


def for_this_run(client: Any, given: Any, name: str) -> Any:
    """Return what a run of the transaction ``client`` gets for an argument. Raises if earlier runs have used it up."""
    kind: type = type(given)
    if not is_consumable(kind) or callable(given) or name == "self" or (kept := getattr(client, "kept", None)) is None:
        return given
    if not hasattr(kind, "__next__") and not hasattr(kind, "__anext__"):  # a file's wrapper, such as an upload
        inside = getattr(given, "__dict__", {})
        for_this_run(client, inside.get("file", inside.get("stream")), name)
        return given
    if (tape := kept.get(id(given))) is None:
        tape = _Tape(given, client.scopes)
        kept[id(given)] = kept[id(tape.stand_in)] = tape
    if tape.run is not client.scopes:
        tape.rewind(client.scopes, name)
    return tape.stand_in


class _Tape:
    """What the runs have taken from one argument."""

    def __init__(self, source: Any, run: object) -> None:
        self.source, self.stand_in, self.run = source, source, run
        self.taken, self.again = list[Any](), deque[Any]()
        self.start: int | None = None
        self.is_spent = False
        """Whether items may have left the source that no run can get again."""
        if isinstance(source, io.IOBase):
            self._note_start()
        elif not (is_cursor := hasattr(source, "execute")) or getattr(source, "description", "") is not None:
            is_rich = not is_cursor and any(hasattr(type(source), name) for name in _BEYOND_STAND_IN)
            self.is_spent = is_rich or isinstance(source, groupby) or not hasattr(source, "__next__")
            self.stand_in = source if self.is_spent else _Replay(self)

    def rewind(self, run: object, name: str) -> None:
        """Go back to the first item, for a new run."""
        if self.is_spent or (self.start is not None and self.source.closed):
            msg = f"the transaction must run again, but its argument {name} is used up: pass a list instead"
            raise RuntimeError(msg)
        self.run, self.again = run, deque(self.taken)
        if self.start is not None:
            self.source.seek(self.start)

    def _note_start(self) -> None:
        """A file that has nothing to read, such as a log, stays where it is."""
        if not (file := self.source).closed and file.readable():
            self.is_spent = True
            with contextlib.suppress(OSError, AttributeError):  # a pipe, a text file after `next`, a streamed tar
                start = file.tell()
                if not file.writable() or file.seek(0, io.SEEK_END) != start:
                    file.seek(start)
                    self.start = start
                self.is_spent = False


class _Replay:
    """An iterator that repeats what earlier runs have taken. It has the class and the attributes of the source."""

    _kvorum_tape: _Tape

    def __init__(self, tape: _Tape) -> None:
        vars(self)["_kvorum_tape"] = tape

    def __iter__(self) -> Any:
        """The source's own ``__iter__`` may set it to its beginning, or give another iterator."""
        if (tape := self._kvorum_tape).again or (found := iter(tape.source)) is tape.source:
            return self
        tape.is_spent = True
        return found

    def __next__(self) -> Any:
        if (tape := self._kvorum_tape).again:
            if (item := tape.again.popleft()) is _END:
                raise StopIteration
            return item
        try:
            tape.taken.append(item := next(tape.source))
        except BaseException as problem:
            tape.taken.append(_END)
            tape.is_spent |= not isinstance(problem, StopIteration)  # a generator ends with its error
            raise
        return item

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return cast("type", self._kvorum_tape.source.__class__)

    def __getattr__(self, name: str) -> Any:
        found = getattr((tape := self._kvorum_tape).source, name)
        if name.startswith("execute") and not tape.taken:  # each run makes the cursor's rows anew
            tape.stand_in = tape.source
        tape.is_spent |= callable(found) and tape.stand_in is self
        return found

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._kvorum_tape.source, name, value)
