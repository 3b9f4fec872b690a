"""Python 3.15 has frozendict, which JSON writes like a dict although it is none."""

from __future__ import annotations

import builtins

import pytest

Frozen = getattr(builtins, "frozendict", dict)
"""On 3.14 the tests show that a dict is treated alike."""


@pytest.mark.parametrize("value", [Frozen({42: 1}), [Frozen({1: "a", "1": "b"})], Frozen(inner={None: 1})])
def test_keys_that_json_would_change_are_refused(kvorum_db, value) -> None:
    """At any depth, inside of it too."""
    with pytest.raises(TypeError, match="use strings as keys"):
        kvorum_db.set("cart", value)


@pytest.mark.parametrize("codec", ["json", "cbor"])
def test_it_comes_back_as_an_equal_dict(kvorum_db, codec) -> None:
    """So it can also be the value that a swap expects."""
    db, value = kvorum_db.with_codec(codec), Frozen({"42": Frozen(paid=True, items=1)})
    db.set("cart", value)

    assert db.get("cart") == value
    assert db.compare_and_set("cart", Frozen({"42": Frozen(items=1, paid=True)}), "empty")
