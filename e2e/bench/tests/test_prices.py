"""The comparison of counted prices with recorded ones."""

import json

import pytest

from bench.clusters import BenchError
from bench.prices import benchmark as prices

BEFORE = {"set: leader: byte codes": 1000, "job: all: requests": 0.1, "get: followers: system calls": 0}


def _failed(counted):
    return [verdict.criterion for verdict in prices.judge(counted, BEFORE) if not verdict.ok]


@pytest.mark.parametrize("factor", [0.5, 1, 1.029])
def test_lower_prices_and_small_rises_pass(factor):
    """A price of nothing that stays nothing has not risen."""
    assert _failed({name: price * factor for name, price in BEFORE.items()}) == []


@pytest.mark.parametrize(("name", "price"), [*zip(BEFORE, [1030, 0.105, 0.01], strict=True)])
def test_one_price_that_rises_by_three_percent_fails(name, price):
    """Savings in the other prices don't make up for it."""
    assert _failed({each: before / 2 for each, before in BEFORE.items()} | {name: price}) == [name]


def test_a_price_on_one_side_only_fails():
    """Otherwise a call that is renamed, or no longer counted, would never be judged."""
    counted = BEFORE | {"put: leader: byte codes": 1}
    del counted["set: leader: byte codes"]

    assert _failed(counted) == ["put: leader: byte codes", "set: leader: byte codes"]


def test_prices_of_another_python_are_refused(tmp_path):
    """The refusal names both versions."""
    path = tmp_path / "prices.json"
    path.write_text(json.dumps({"python": prices.PYTHON, "prices": BEFORE}))
    assert prices.recorded(path) == BEFORE

    path.write_text(json.dumps({"python": "CPython 3.9", "prices": BEFORE}))
    with pytest.raises(BenchError, match=f"prices of CPython 3.9, but this is {prices.PYTHON}"):
        prices.recorded(path)
