"""A single slow window is seen."""

from bench.verdicts import steady


def test_one_slow_window_makes_the_rate_unsteady():
    """Each window must reach nine tenths, not their mean."""
    assert steady([1000, 900, 1100], 1000).ok
    verdict = steady([1000, 899, 1100], 1000)
    assert not verdict.ok
    assert verdict.line().startswith("NOT ok  rate in every window")
