"""What a client remembers of each function that it runs in transactions, to prepare the function's next run."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from kvorum_client._transactions.overlay import Read

FUNCTIONS_MAX: Final = 1000
"""Functions that one client remembers; then it begins anew."""

DOUBT_RUNS: Final = 8
"""After a run with a conflict or an unchecked read, this many runs begin with a quorum round."""


@dataclass(slots=True)
class Habit:
    """Guesses about one function. A wrong guess only costs time, so threads share this without a lock."""

    doubt: int = 1
    """How many more plain runs it takes until the first read skips the quorum round."""
    hot: Read | None = None
    """What it last contended for with a crowd."""
    crowd: int = 0
    """How large that crowd is taken to be."""
    rests_until: float = 0.0
    """Before this time, it leaves `hot` to the others."""

    def note_run(self, *, is_plain: bool) -> None:
        """A run that has read something is over. It is plain if its first attempt committed, and checked all reads."""
        self.doubt = max(self.doubt - 1, 0) if is_plain else DOUBT_RUNS


class Habits:
    """The `Habit` of each function that one client runs in transactions."""

    def __init__(self) -> None:
        self._of_code: dict[object, Habit] = {}

    def of(self, function: object) -> Habit:
        """A function is known by its code, since closures and wrappers are made anew for each call."""
        function = function.func if isinstance(function, partial) else function
        function = getattr(function, "__wrapped__", function)
        code = getattr(function, "__code__", type(function))
        if len(self._of_code) > FUNCTIONS_MAX:
            self._of_code = {}
        return self._of_code.get(code) or self._of_code.setdefault(code, Habit())
