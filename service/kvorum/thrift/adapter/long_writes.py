"""Writes that can take long to judge: others are served meanwhile, and the writes after them wait."""

from __future__ import annotations

from abc import abstractmethod
from typing import TYPE_CHECKING, Final

from kvorum.thrift.adapter.call import WriteCall

if TYPE_CHECKING:
    from collections.abc import Generator

    from kvorum.thrift.protocol.codec import Request

_DONE: Final = object()

type Steps[T] = Generator[None, None, T]
"""Work that yields where others may be served, and returns what it has made."""


class LongWriteCall(WriteCall):
    """A write that is judged in steps."""

    __slots__ = ("_steps", "used_s")

    @abstractmethod
    def prepare(self, request: Request) -> Steps[None]:
        """Judge and hand to routing, or fail."""

    def handle(self, request: Request) -> None:
        """Judge and hand to routing: at once, or a long transaction in steps between which others are served."""
        self._steps = self.prepare(request)
        if next(self._steps, _DONE) is not _DONE:
            self.used_s = 0.0
            # Writes after this one on its connection must not be proposed before it.
            self.connection.pipeline.hold_back()
            self.connection.edge.scheduler.add(self)

    def proceed(self) -> None:
        """Do the next step; see `consensus.loop.scheduler.Job`."""
        connection = self.connection
        if connection.closed:
            self.drop()
            return
        try:
            if next(self._steps, _DONE) is not _DONE:
                connection.edge.scheduler.add(self)
                return
        except Exception as problem:  # noqa: BLE001 - as in `begin`
            self.fail_with(problem)
        connection.end_hold_back()
