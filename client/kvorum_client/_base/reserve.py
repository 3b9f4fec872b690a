"""Lets commits use the reserve of a full store (docs/operations/disk-space.md#the-reserve)."""

from __future__ import annotations

from contextvars import ContextVar
from typing import Final, Literal

type Part = Literal["work", "acks", "sessions"] | None

part: Final[ContextVar[Part]] = ContextVar("the part of the reserve that commits may use", default=None)


class Reserved:
    """
    The commits inside this ``with`` block name a part of the reserve. A plain ``set`` is no commit, and names none.

    Tasks that are created inside the block inherit the part. So the block should not run the program's own work.
    """

    __slots__ = ("_name", "_token")

    def __init__(self, name: Part) -> None:
        self._name = name

    def __enter__(self) -> None:
        self._token = part.set(self._name)

    def __exit__(self, *_: object) -> None:
        try:  # noqa: SIM105 - every ack and every session would pay for `suppress`
            part.reset(self._token)
        except ValueError:
            pass  # the garbage collector closes an abandoned coroutine in another context
