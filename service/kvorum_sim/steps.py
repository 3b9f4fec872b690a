"""Holds a node at one step on its way to a new store, so that a fault can hit exactly there."""

from __future__ import annotations

import asyncio
from enum import StrEnum
from typing import Final

POLL_S: Final = 0.01


class Step(StrEnum):
    """In the order of a rebuild."""

    CHECK = "before the check of the log"
    BEGIN = "before the new store exists"
    COPY = "in the copy"
    SEAL = "before the first flush"
    RECORD = "before the date is recorded"
    COMMIT = "before the commit"
    COMMITTED = "after the commit"
    SETTLE = "before the old store goes"


class Barrier:
    """Each process has one. An open barrier costs no turn of the loop, so it changes no history."""

    def __init__(self) -> None:
        self.closed_at: Step | None = None
        self.is_reached = False

    async def cross(self, step: Step) -> None:
        """Wait while the barrier is closed at this step."""
        while self.closed_at == step:
            self.is_reached = True
            await asyncio.sleep(POLL_S)

    def open(self) -> None:
        """Let the node go on."""
        self.closed_at, self.is_reached = None, False
