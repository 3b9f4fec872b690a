"""What `model.Reference` knows of keys whose deletion lags, by the rules of the newest cluster version."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from kvorum.statemachine.expiry import expiry

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.core.ids import Index

type Deadline = tuple[int, bytes, Index]
"""The time, the key, and the version of the write that it ends."""


class Backlog:
    """The keys that are gone for readers before watchers hear of it."""

    def __init__(self, changed: Callable[[bytes], Index]) -> None:
        """``changed`` gives the newest version of a key."""
        self._changed = changed
        self._hidden_since: dict[tuple[bytes, Index], Index] = {}
        self._divided: set[bytes] = set()
        self._entries: list[tuple[Index, bool]] = []
        """Each entry, and whether it has left a deadline divided."""

    def take(self, index: Index, due: list[Deadline]) -> list[Deadline]:
        """The deadlines that an entry ends. It hides the keys of the others."""
        taken, is_divided = due[: expiry.DUE_KEYS_MAX], False
        if len(taken) < len(due):
            whole = [each for each in taken if each[0] < due[len(taken)][0]]
            taken, is_divided = whole or taken, not whole
        ended = {key for _, key, written in taken if self._changed(key) == written}
        self._divided = self._divided | ended if is_divided else set()
        self._entries.append((index, is_divided))
        for _, key, written in due[len(taken) :]:
            self._hidden_since.setdefault((key, written), index)
        return taken

    def hides(self, key: bytes, written: Index, version: float = math.inf) -> bool:
        """Whether a read at a version misses what was written to a key."""
        return (key, written) in self._hidden_since and self._hidden_since[key, written] <= version

    def is_divided(self, version: Index) -> bool:
        """Whether only some keys of a deadline are deleted at a version."""
        return next((is_divided for index, is_divided in reversed(self._entries) if index <= version), False)

    def is_unsettled(self, key: bytes) -> bool:
        """Whether a commit that relies on the key has to wait."""
        return key in self._divided or self.hides(key, self._changed(key))
