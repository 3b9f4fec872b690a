"""Criteria for figures, and whether they hold."""

from collections.abc import Sequence
from typing import Final, NamedTuple

MIB: Final = 2**20
RATE_SHARE_MIN: Final = 0.9
"""Least share of the target rate in every window."""
OUT_OF_TIME: Final = frozenset({"UnavailableError", "OverloadedError", "ReadTimeoutError", "OutcomeUnknownError"})
"""The errors of a call whose time has run out."""


class Verdict(NamedTuple):
    """One criterion, whether it holds, and why."""

    criterion: str
    ok: bool
    reason: str
    on_the_clock: bool = False
    """Whether a slow machine alone can make it fail. `--report-times` forgives such a verdict."""

    def timed(self) -> Verdict:
        """The same verdict, on the clock."""
        return self._replace(on_the_clock=True)

    def line(self) -> str:
        """One line of the report."""
        failure = "MISSED" if self.on_the_clock else "NOT ok"
        return f"{'ok' if self.ok else failure:>6}  {self.criterion}: {self.reason}"


def at_most(title: str, value: float, limit: float) -> Verdict:
    """A figure is not above its limit."""
    return Verdict(f"{title} at most {limit:,g}", value <= limit, f"{round(value, 2):,}")


def at_least(title: str, value: float, limit: float) -> Verdict:
    """A figure is not below its limit."""
    return Verdict(f"{title} at least {limit:,g}", value >= limit, f"{round(value, 2):,}")


def steady(rates: Sequence[float], target: float) -> Verdict:
    """Every window reaches its share of the target rate."""
    lowest = min(rates) / target
    return Verdict(
        f"rate in every window at least {RATE_SHARE_MIN} of {target:,.0f}/s",
        lowest >= RATE_SHARE_MIN,
        f"the lowest of {len(rates)} is {lowest:.3f} of it",
    )
