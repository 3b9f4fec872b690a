"""The one policy for outages: which errors a call waits out, how long it pauses, and when it warns."""

from __future__ import annotations

import logging
import math
import weakref
from typing import Final

from kvorum_client._base.inline import the_loop
from kvorum_client._base.interrupts import is_interrupt
from kvorum_client.errors import HistoryGoneError, KvorumError, QuotaExceededError

PAUSE_S: Final = 0.1
"""The first pause, and the step by which pauses grow."""
PAUSE_S_MAX: Final = 1.0
WARN_EVERY_S: Final = 60.0

_warned_at: Final = weakref.WeakKeyDictionary[object, dict[tuple[object, ...], float]]()
"""For each client, when each warning was logged last. So a thousand calls that wait log one line."""


def outlasted(problem: KvorumError) -> bool:
    """Whether to try again later: an outage ends, the quota lifts and a new token comes without a restart."""
    passes = problem.transient or problem._passing or isinstance(problem, QuotaExceededError)  # noqa: SLF001 - ours
    return passes and not is_interrupt(problem)


class Outage:
    """
    What one loop does after a failed try.

    Args:
        client: Its calls share the limit on warnings.
        warning: A format for the log and its arguments; the error is added as the last one. Without it, none is logged.
        quota: False if the loop does not wait at the store's quota.
    """

    def __init__(self, client: object, *warning: object, quota: bool = True) -> None:
        self._client = client
        self._warning = warning
        self._quota = quota
        self._interval_s = 0.0
        self._resumed_at = -math.inf

    def waits_out(self, problem: KvorumError) -> bool:
        """Whether to try again after this error."""
        return outlasted(problem) and (self._quota or not isinstance(problem, QuotaExceededError))

    def pause_s(self, problem: KvorumError) -> float:
        """Warn, and return the seconds until the next try. The time that the failed try took counts as a pause."""
        now = the_loop().time()
        if self._warning and not isinstance(problem, HistoryGoneError):  # that only asks for a new read
            self._warn(problem, now)
        tried_s = now - self._resumed_at
        self._interval_s = min(self._interval_s + PAUSE_S, PAUSE_S_MAX) if tried_s < PAUSE_S_MAX else PAUSE_S
        pause_s = max(self._interval_s - tried_s, PAUSE_S)
        self._resumed_at = now + pause_s
        return pause_s

    def _warn(self, problem: KvorumError, now: float) -> None:
        """Without a warning, a wrong URL would look like an empty queue, or a lock that is never free."""
        warned_at = _warned_at.setdefault(self._client, {})
        subject = self._warning[:2]  # the format, and the name of a queue, schedule or subscription
        if now >= warned_at.get(subject, -math.inf) + WARN_EVERY_S:
            warned_at[subject] = now
            logging.getLogger("kvorum").warning(*self._warning, problem)
